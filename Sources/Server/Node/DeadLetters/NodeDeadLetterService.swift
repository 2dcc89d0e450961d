import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusWire

/// Groups errors and dead letters, changes dead letters in bulk, and counts the outcomes of retries. Each owner handles
/// its own tasks, and this node merges the responses.
struct NodeDeadLetterService: DeadLetterService {
    let node: NodeContext

    func changeDeadLetters(_ change: DeadLetterChange) async -> DeadLetterChangeDocument {
        let isRetry = !change.isPurge && !change.isDryRun
        var request = DeadLetterChangeRequest(isPurge: change.isPurge, filter: ListRequest(change.filter, limit: 0))
        (request.filter.isDryRun, request.filter.orderedTasks) = (change.isDryRun, isRetry ? .deferred : .included)
        // The time in microseconds serves as the retry's ID, since two retries are unlikely to start in the same
        // microsecond.
        if isRetry { request.filter.retry = UInt64(clamping: node.scheduler.microsecondsSince1970) }
        var document = DeadLetterChangeDocument(isPurge: change.isPurge, isDryRun: change.isDryRun)
        let filter = request.filter
        // Apus 1.4 accepts these filters, but ignores them in this request.
        let isNew = filter.text != nil || filter.since != nil || filter.before != nil
        let (responses, missing) = await node.fanOut.broadcastChange(
            .changeDeadLetters, request,
            requiredFeatureLevel: isNew ? Limits.featureLevel : filter.requiredFeatureLevel,
            isCommitted: \.isCommitted)
        for response in responses.values { document.add(response) }
        let owners = responses.filter { $0.value.ordered.count > 0 }.indexSorted { $0.key < $1.key }
        let ordered = owners.map(\.value.ordered)
        var incomplete = Set(missing)
        if ordered.contains(where: \.hasClaims), let number = request.filter.retry {
            let retry = await OrderedRetry(of: ordered, at: node)
            await track(retry.restarted, inRetry: number)
            document.count += retry.restarted.count
            document.rejected? += retry.rejected
            document.left += max(0, ordered.reduce(0) { $0 + $1.count } - retry.restarted.count - retry.rejected)
        } else if !ordered.isEmpty {
            // Each key's tasks are in one ledger, so their owners can retry them in order.
            request.filter.orderedTasks = .only
            let results = await concurrentMap(owners.map(\.key)) { [node, request] in
                await node.rpc.call(.changeDeadLetters, request, at: $0, within: .seconds(8))
            }
            for (owner, result) in zip(owners, results) {
                let reply = node.valueOrLogError(result, at: .request, effect: "the retry omits \(owner.key)")
                if let reply { document.add(reply) }
                if reply?.isCommitted != true || reply?.covered != owner.value.covered { incomplete.insert(owner.key) }
            }
        }
        document.missing = incomplete.indexSorted().map(\.rawValue)
        document.id = request.filter.retry.map {
            RetryID(number: $0, count: UInt32(clamping: document.count)).description
        }
        return document
    }

    func deadLetterGroups(matching query: TaskQuery) async -> ClusterResult<DeadLetterGroups> {
        let request = ListRequest(query, limit: 0)
        let (responses, missing) = await node.fanOut.queryAllLedgers(
            .deadLetterGroups, request, within: Limits.deadLetterGroupingTime + .seconds(1),
            requiredFeatureLevel: request.requiredFeatureLevel)
        return ClusterResult(responses.values.reduce(into: DeadLetterGroups()) { $0.add($1.groups) }, missing: missing)
    }

    func errorGroups(matching query: TaskQuery) async -> ClusterResult<ErrorGroups> {
        let (responses, missing) = await node.fanOut.queryAllLedgers(
            .errors, ListRequest(query, limit: 0), within: Limits.errorGroupingTime + .milliseconds(500))
        let groups = responses.indexSorted { $0.key < $1.key }.reduce(into: ErrorGroups()) { $0.add($1.value.groups) }
        return ClusterResult(groups, missing: missing)
    }

    func trackRetry(of ids: [TaskID]) async -> RetryID? {
        let ids = Set(ids).indexSorted()
        guard !ids.isEmpty else { return nil }
        let number = UInt64(clamping: node.scheduler.microsecondsSince1970)
        await track(ids, inRetry: number)
        return RetryID(number: number, count: UInt32(clamping: ids.count))
    }

    private func track(_ ids: [TaskID], inRetry number: UInt64) async {
        for start in stride(from: 0, to: ids.count, by: Limits.listedIDs) {
            var request = ListRequest(TaskQuery(), limit: 0)
            (request.ids, request.retry) = (Array(ids[start...].prefix(Limits.listedIDs)), number)
            // Register the task IDs for tracking on all nodes. The responses are ignored: if a node misses this
            // request, the retry's progress report later counts its tasks as unknown.
            _ = await node.fanOut.callAllNodes(.list, request, within: .seconds(2))
        }
    }

    func outcome(of retry: RetryID) async -> ClusterResult<TaskCounts> {
        let (responses, missing) = await node.fanOut.callAllNodes(
            .retryCounts, retry.number, within: Limits.statusTimeout)
        return ClusterResult(responses.values.reduce(into: TaskCounts()) { $0.add($1) }, missing: missing)
    }
}

extension DeadLetterChangeDocument {
    fileprivate mutating func add(_ reply: DeadLetterChangeReply) {
        count += Int(UInt32(clamping: reply.changed))
        left += Int(UInt32(clamping: reply.remaining))
        rejected? += Int(UInt32(clamping: reply.rejected))
    }
}
