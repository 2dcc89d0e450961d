import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire

/// What is known of a task that others wait for.
enum ParentLookup: Sendable, Hashable {
    case finished(ParentOutcome)
    case unfinished
    /// Nobody knows it, and everybody who might was asked.
    case unknown
    /// Somebody who might know it is away.
    case unavailable(String)
}

/// Looking after the tasks that others wait for, anywhere in the cluster.
extension NodeService {
    /// Each once. First the owners of the ledgers that their ids hint at, all tasks of one in one message, and who is asked
    /// tells later of those that have not ended; then, for those that are not there, everybody, and the registry.
    func lookUpParents(_ parents: [TaskID]) async -> [(parent: TaskID, look: ParentLookup)] {
        let view = node.view
        var byOwner: [NodeName: [TaskID]] = [:]
        var found: [TaskID: ParentLookup] = [:]
        for parent in parents {
            let ledger = view?.ledgers.first { TaskID.tag(of: $0.id) == parent.ledgerTag }
            if let ledger { byOwner[ledger.primary.name, default: []].append(parent) }
        }
        let groups = byOwner.sorted { $0.key < $1.key }
        await withTaskGroup(of: [(TaskID, ParentReply)].self) { group in
            for (name, ids) in groups { group.addTask { [self] in await fetchParentStates(ids, from: name) } }
            for await responses in group {
                for (id, response) in responses {
                    switch response {
                    case .ended(let outcome): found[id] = .finished(outcome)
                    case .unfinished: found[id] = .unfinished
                    case .unknown: break
                    }
                }
            }
        }
        var remainder = parents.filter { found[$0] == nil }[...]
        while !remainder.isEmpty {
            await withTaskGroup(of: (TaskID, ParentLookup).self) { group in
                for id in remainder.prefix(Limits.concurrentParentLookups) {
                    group.addTask { [self] in (id, await searchCluster(forParent: id)) }
                }
                for await (id, lookup) in group { found[id] = lookup }
            }
            remainder = remainder.dropFirst(Limits.concurrentParentLookups)
        }
        return parents.map { ($0, found[$0] ?? .unavailable("the lookup of task \($0) did not finish")) }
    }

    /// Empty: it does not answer.
    private func fetchParentStates(_ parents: [TaskID], from name: NodeName) async -> [(TaskID, ParentReply)] {
        var all: [(TaskID, ParentReply)] = []
        var remainder = parents[...]
        while !remainder.isEmpty {
            let part = Array(remainder.prefix(Limits.parentsPerPoll))
            remainder = remainder.dropFirst(part.count)
            guard case .success(let responses) = await node.call(.parentStates, part, at: name, within: .seconds(2)),
                responses.count == part.count
            else { return all }
            all += zip(part, responses)
        }
        return all
    }

    private func searchCluster(forParent id: TaskID) async -> ParentLookup {
        switch await findTask(id, wait: .zero, needsCurrentRun: true) {
        case .found(let task):
            ParentOutcome(task.status, result: task.inlineOrDetachedResult, failure: task.failure).map { .finished($0) }
                ?? .unfinished
        case .archived(let document):
            ArchivedTask(document)?.outcome.map { .finished($0) }
                ?? .unavailable("the record of task \(id) in Redis is corrupt")
        case .expired: .finished(ParentOutcome(end: .lost))
        case .unknown: .unknown
        case .unavailable(let reason): .unavailable(reason)
        }
    }

    /// Tasks that wait for others are accepted only if those exist. Their signals become tasks first.
    /// - Parameter isWanted: whether the one at a position may be accepted at all: no signal is made for another.
    /// - Returns: the refusals of those that are not, by position.
    func resolveDependencies(
        of specs: inout [TaskSpec], where isWanted: (Int) -> Bool = { _ in true }
    ) async -> [Int: SubmissionRejection] {
        var rejections = await dependencyRejections(for: specs)
        let waiting = specs.indices.filter { rejections[$0] == nil && !specs[$0].signals.isEmpty && isWanted($0) }
        guard !waiting.isEmpty else { return rejections }
        let wanted = waiting.flatMap { index in
            // The time of a task that waits for a client has not begun.
            let time = specs[index].isExternalWait ? nil : specs[index].expiry
            return specs[index].signals.map { TaskSpec.signal($0.name, awaitedFor: time) }
        }
        var found = await submitSignalTasks(wanted)[...]
        for index in waiting {
            let taskSignals = found.prefix(specs[index].signals.count)
            found.removeFirst(taskSignals.count)
            var ids: [TaskID] = []
            for outcome in taskSignals {
                switch outcome {
                case .accepted(let task): ids.append(task.id)
                case .rejected(let rejection): rejections[index] = rejection
                }
            }
            if rejections[index] == nil { specs[index].resolveSignals(ids) }
        }
        return rejections
    }

    /// The same of the steps of a workflow.
    /// - Returns: the first one that is refused.
    func resolveDependencies(of draft: inout WorkflowDraft) async -> (step: Int, rejection: SubmissionRejection)? {
        var specs = draft.steps.map(\.spec)
        let rejections = await resolveDependencies(of: &specs)
        for (step, spec) in specs.enumerated() { draft.steps[step].spec = spec }
        return rejections.min { $0.key < $1.key }.map { ($0.key, $0.value) }
    }

    /// Asking again does no harm, so no outcome leaves a doubt about who waits for them.
    func submitSignalTasks(_ signals: [TaskSpec]) async -> [SubmissionOutcome] {
        await submitKeyed(signals).map { outcome in
            guard case .rejected(.unconfirmed) = outcome else { return outcome }
            return .rejected(.unavailable("the node that owns the signal is not responding; try again"))
        }
    }

    private func dependencyRejections(for specs: [TaskSpec]) async -> [Int: SubmissionRejection] {
        func explicitParents(_ spec: TaskSpec) -> [(offset: Int, element: TaskID)] {
            let signals = spec.signals.map(\.position)
            return spec.dependencies.parents.enumerated().filter { !signals.contains($0.offset) }
        }
        var seen: Set<TaskID> = []
        let parents = specs.flatMap { explicitParents($0) }.map { $0.element }.filter { seen.insert($0).inserted }
        guard !parents.isEmpty else { return [:] }
        let lookups = Dictionary(
            await lookUpParents(parents).map { ($0.parent, $0.look) }, uniquingKeysWith: { first, _ in first })
        var rejections: [Int: SubmissionRejection] = [:]
        for (position, spec) in specs.enumerated() {
            var unknown: [Int] = []
            for (index, parent) in explicitParents(spec) {
                switch lookups[parent] {
                case .unknown, nil: unknown.append(index)
                case .unavailable(let reason):
                    rejections[position] = .unavailable(
                        "cannot verify that dependency \(parent) exists: \(reason)")
                case .finished(let outcome) where outcome.end == .lost: unknown.append(index)
                case .finished, .unfinished: break
                }
            }
            if !unknown.isEmpty { rejections[position] = .unknownParents(unknown) }
        }
        return rejections
    }

    /// The whole result of a task, for a handler whose task has waited for it; nil: nobody can tell it (any more).
    func result(of id: TaskID) async -> [UInt8]? {
        switch await task(id, wait: nil) {
        case .found(let task): task.result
        case .archived(let document): ArchivedTask(document)?.result
        case .unknown, .expired, .unavailable: nil
        }
    }
}

extension Limits {
    /// Tasks that everybody is asked for at a time.
    static let concurrentParentLookups = 32
}
