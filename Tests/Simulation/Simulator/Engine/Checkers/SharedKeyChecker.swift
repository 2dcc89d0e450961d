import ApusPrimitives
import ApusTaskLedger

/// Checks the ordering and deduplication keys of `TenantClients`. An attempt's key comes from its payload, so a key that
/// the cluster dropped is detected too.
///
/// - A task starts only when every other task of its key that has started has finished, including its automatic retries.
/// - The tasks of an ordering key start in the order in which they were acknowledged.
/// - A deduplication key never has two tasks into which a request could be merged, or two tasks within its period.
/// - An appended payload runs in exactly one task, unless a client retries a task.
/// - Every other acknowledged request runs, or a task runs that its policy accepts in its place, unless the task that may
///   hold the request is *abandoned*: it is cancelled, expires, or fails without an attempt.
/// - A merged task completes only if the other task has.
struct SharedKeyChecker {
    struct Start {
        let run: Observations.HandlerRun
        let key: SharedKey?
        /// The requests in the attempt's payload.
        let numbers: [Int]
    }

    /// The time for which nodes certainly recognize a plain submission that they resend to each other.
    private static let repeatWindow = Duration.seconds(20)

    let groundTruth: GroundTruth
    let inspector: ClusterInspector
    var starts: [Start] = []

    private func makeViolation(_ invariant: Invariant, _ detail: String) -> Violation {
        Violation(invariant, detail, at: groundTruth.world.now)
    }

    private func otherStarts(withKeyOf start: Start) -> [Start] {
        start.key == nil ? [] : starts.filter { $0.key == start.key && $0.run.task != start.run.task }
    }

    func checkExclusion(of start: Start) -> Violation? {
        let ledgers = groundTruth.currentLedgers
        for other in otherStarts(withKeyOf: start).map(\.run) {
            guard let record = ledgers.lazy.compactMap({ $0.state[other.task] }).first, !record.status.isFinal,
                record.run == other.token.run
            else { continue }
            return makeViolation(
                .outOfOrder,
                "\(start.run.task) started while \(other.task) holds the key \(start.key?.name ?? "") and is \(record.status.name)"
            )
        }
        return nil
    }

    func check(_ start: Start, against requests: [TenantRequest]) -> Violation? {
        guard let key = start.key, start.run.token.run == 1 else { return nil }
        let (id, request) = (start.run.task, requests[start.numbers[0]])
        for other in otherStarts(withKeyOf: start) {
            let otherRequest = requests[other.numbers[0]]
            if key.policy == .ordered, request.precedes(otherRequest), !mayPass(request, start: other, among: requests)
            {
                return makeViolation(.outOfOrder, "\(id) started after \(other.run.task), a later task of \(key.name)")
            }
            let span = start.run.began - min(request.sentAt, otherRequest.sentAt) + groundTruth.clockError * 2
            if key.policy == .period, span < .seconds(SharedKey.periodSeconds) * 0.97,
                !key.isDisrupted || !mayHaveReleasedPeriod(other.run.task)
            {
                return makeViolation(.uniqueTwice, "\(id) and \(other.run.task) both ran within their key's period")
            }
        }
        guard key.mergesPayloads else { return nil }
        for number in start.numbers where isSubmittedOnce(requests[number]) {
            let other = otherStarts(withKeyOf: start).first {
                $0.run.token.run == 1 && $0.numbers.contains(number) && !hasReplacedUnfinishedStep(id, $0.run.task)
            }
            guard other != nil || start.numbers.count(where: { $0 == number }) > 1 else { continue }
            return makeViolation(.payloadLost, "request \(number) ran in \(other?.run.task ?? id), and again in \(id)")
        }
        return nil
    }

    private func mayHaveReleasedPeriod(_ task: TaskID) -> Bool {
        guard let history = inspector.history(of: task), inspector.hasAllEntries else { return true }
        return groundTruth.applies(.abandonedKey, if: history.abandonedAt != nil)
    }

    /// The requests that were merged into a cancelled step run in a new task, even if the step has made an attempt.
    private func hasReplacedUnfinishedStep(_ task: TaskID, _ step: TaskID) -> Bool {
        task == TaskID(successorOf: step, run: 1)
            && !groundTruth.currentLedgers.contains { $0.state[step]?.status == .completed }
    }

    /// A step passes a standalone task that waits for its dependencies, and the standalone tasks and messages behind that
    /// one, because they could otherwise wait for each other. So does a message's task after a manual retry.
    private func mayPass(_ earlier: TenantRequest, start: Start, among requests: [TenantRequest]) -> Bool {
        let source = requests[start.numbers[0]].source
        guard earlier.source.isStandalone || earlier.source == .subscription, !source.isStandalone,
            source != .subscription || start.run.token.run > 1
        else { return false }
        return requests.enumerated().contains { number, blocker in
            blocker.source == .dependent && blocker.key == earlier.key && blocker.sentAt <= earlier.acceptedAt ?? .zero
                && (blocker.isDisrupted
                    || !starts.contains { $0.numbers == [number] && $0.run.began < start.run.began })
        }
    }

    private func isSubmittedOnce(_ request: TenantRequest) -> Bool {
        switch request.source {
        case .plain: request.acceptedAt.map { $0 - request.sentAt < Self.repeatWindow } ?? false
        // The retry of an `apus.workflow` task may submit its workflow again.
        case .nestedStep: !request.isDisrupted
        default: true
        }
    }

    func checkDuplicatesAreMerged() -> Violation? {
        let places = groundTruth.currentRecords { !$0.status.isFinal && $0.spec.isTenantTask && $0.spec.unique != nil }
        for key in SharedKey.all where key.policy != .period {
            let open = places.filter { place in
                guard place.spec.unique?.key == key.name, let task = groundTruth.currentRecord(of: place.visibleID),
                    !task.status.isFinal, task.mergedInto == nil
                else { return false }
                return key.policy == .untilEnd || task.attempts == 0 && place.claimState != .granted
            }
            guard open.count > 1, !key.isDisrupted || !mayHaveUnmergeableTask(key, among: places) else { continue }
            return makeViolation(.uniqueTwice, "\(open.map(\.visibleID)) have the key \(key.name), but were not merged")
        }
        return nil
    }

    /// A request is merged only into the key's latest task, and not if that task is stopping or was retried.
    private func mayHaveUnmergeableTask(_ key: SharedKey, among places: [TaskRecord]) -> Bool {
        let isStopping = places.contains { place in
            guard place.spec.unique?.key == key.name, let task = groundTruth.currentRecord(of: place.visibleID) else {
                return false
            }
            return task.isCancelRequested || (task.expires ?? place.expires) != nil || task.run > 1
                || task.status.isFinal
        }
        let wasDisrupted = tenantTasks.contains {
            $0.task.sharedKey == key && ($0.history.abandonedAt != nil || $0.history.run > 1)
        }
        return !inspector.hasAllEntries || groundTruth.applies(.abandonedKey, if: isStopping || wasDisrupted)
    }

    /// The committed tasks, each with the first request of its original payload, in no particular order.
    private var tenantTasks: [(task: ScenarioTask, history: LedgerHistory.History)] {
        inspector.histories.values.flatMap(\.tasks.values).filter(\.isTenantTask).compactMap { history in
            ScenarioTask.decodeAll(from: history.acceptedPayload ?? []).first.map { ($0, history) }
        }
    }

    /// Returns whether a task that may have held the request was abandoned after the request was sent.
    private func mayBeAbandoned(_ number: Int, among requests: [TenantRequest]) -> Bool {
        guard inspector.hasAllEntries else { return true }
        let request = requests[number]
        var hasOwnTask = false
        for (task, history) in tenantTasks {
            hasOwnTask = hasOwnTask || task.number == number
            let mayBeMerged =
                request.key != nil && request.key?.policy != .ordered && task.sharedKey == request.key
                && !request.precedes(requests[task.number])
            guard task.number == number || mayBeMerged, let time = history.abandonedAt, time >= request.sentAt else {
                continue
            }
            return groundTruth.applies(.abandonedKey)
        }
        // An `apus.workflow` task may be cancelled before it has submitted its steps.
        return groundTruth.applies(.abandonedKey, if: request.source == .nestedStep && !hasOwnTask)
    }

    /// Must be called after all tasks have finished.
    func finalViolation(for requests: [TenantRequest]) -> Violation? {
        for (number, request) in requests.enumerated() where request.acceptedAt != nil {
            let hasRun = starts.contains { start in
                guard start.key == request.key else { return false }
                return switch request.key?.policy {
                case nil, .ordered, .append: start.numbers.contains(number)
                case .replace: start.run.began >= request.sentAt && !requests[start.numbers[0]].precedes(request)
                case .untilStart: start.run.began >= request.sentAt
                case .untilEnd, .period: true
                }
            }
            guard !hasRun, !request.isDisrupted || !mayBeAbandoned(number, among: requests) else { continue }
            return makeViolation(.payloadLost, "no task ran for request \(number): \(request)")
        }
        for record in groundTruth.currentRecords(where: { $0.status == .completed }) {
            guard let other = record.mergedInto,
                !groundTruth.world.observations.runs(of: other).contains(where: { $0.end == .completed })
            else { continue }
            // Within a period, a duplicate of a task whose outcome is no longer stored completes with `null`.
            if case .period? = record.spec.keyClaim?.unique?.until, groundTruth.currentRecord(of: other) == nil {
                continue
            }
            return makeViolation(.impossibleOutcome, "\(record.id) completed as a duplicate of \(other), which did not")
        }
        return nil
    }
}
