import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire

/// What is known of a task that others wait for.
enum ParentLook: Sendable, Hashable {
    case ended(ParentOutcome)
    case open
    /// Nobody knows it, and everybody who might was asked.
    case unknown
    /// Somebody who might know it is away.
    case unavailable(String)
}

/// Looking after the tasks that others wait for, anywhere in the cluster.
extension NodeService {
    /// Each once. First the owners of the ledgers that their ids hint at, all tasks of one in one message, and who is asked
    /// tells later of those that have not ended; then, for those that are not there, everybody, and the registry.
    func look(after parents: [TaskID]) async -> [(parent: TaskID, look: ParentLook)] {
        let view = node.view
        var byOwner: [NodeName: [TaskID]] = [:]
        var found: [TaskID: ParentLook] = [:]
        for parent in parents {
            let ledger = view?.ledgers.first { TaskID.tag(of: $0.id) == parent.ledgerTag }
            if let ledger { byOwner[ledger.primary.name, default: []].append(parent) }
        }
        let groups = byOwner.sorted { $0.key < $1.key }
        await withTaskGroup(of: [(TaskID, ParentAnswer)].self) { group in
            for (name, ids) in groups { group.addTask { [self] in await answers(after: ids, of: name) } }
            for await answers in group {
                for (id, answer) in answers {
                    switch answer {
                    case .ended(let outcome): found[id] = .ended(outcome)
                    case .open: found[id] = .open
                    case .unknown: break
                    }
                }
            }
        }
        var rest = parents.filter { found[$0] == nil }[...]
        while !rest.isEmpty {
            await withTaskGroup(of: (TaskID, ParentLook).self) { group in
                for id in rest.prefix(Limits.parentLookups) {
                    group.addTask { [self] in (id, await lookEverywhere(for: id)) }
                }
                for await (id, look) in group { found[id] = look }
            }
            rest = rest.dropFirst(Limits.parentLookups)
        }
        return parents.map { ($0, found[$0] ?? .unavailable("the lookup of task \($0) did not finish")) }
    }

    /// Empty: it does not answer.
    private func answers(after parents: [TaskID], of name: NodeName) async -> [(TaskID, ParentAnswer)] {
        var all: [(TaskID, ParentAnswer)] = []
        var rest = parents[...]
        while !rest.isEmpty {
            let part = Array(rest.prefix(Limits.askedParents))
            rest = rest.dropFirst(part.count)
            guard case .success(let answers) = await node.call(.parents, part, at: name, within: .seconds(2)),
                answers.count == part.count
            else { return all }
            all += zip(part, answers)
        }
        return all
    }

    private func lookEverywhere(for id: TaskID) async -> ParentLook {
        switch await find(id, wait: .zero, needsCurrentRun: true) {
        case .found(let task):
            ParentOutcome(task.status, result: task.anyResult, failure: task.failure).map { .ended($0) } ?? .open
        case .archived(let document):
            ArchivedTask(document)?.outcome.map { .ended($0) }
                ?? .unavailable("the record of task \(id) in Redis is corrupt")
        case .expired: .ended(ParentOutcome(end: .lost))
        case .unknown: .unknown
        case .unavailable(let reason): .unavailable(reason)
        }
    }

    /// Tasks that wait for others are accepted only if those exist. Their signals become tasks first.
    /// - Parameter isWanted: whether the one at a position may be accepted at all: no signal is made for another.
    /// - Returns: the refusals of those that are not, by position.
    func findParents(
        of specs: inout [TaskSpec], where isWanted: (Int) -> Bool = { _ in true }
    ) async -> [Int: SubmissionRefusal] {
        var refusals = await refusedForParents(specs)
        let waiting = specs.indices.filter { refusals[$0] == nil && !specs[$0].signals.isEmpty && isWanted($0) }
        guard !waiting.isEmpty else { return refusals }
        let wanted = waiting.flatMap { place in
            // The time of a task that waits for a client has not begun.
            let time = specs[place].isWait ? nil : specs[place].expiry
            return specs[place].signals.map { TaskSpec.signal($0.name, awaitedFor: time) }
        }
        var found = await signalTasks(wanted)[...]
        for place in waiting {
            let own = found.prefix(specs[place].signals.count)
            found.removeFirst(own.count)
            var ids: [TaskID] = []
            for outcome in own {
                switch outcome {
                case .accepted(let task): ids.append(task.id)
                case .refused(let refusal): refusals[place] = refusal
                }
            }
            if refusals[place] == nil { specs[place].resolveSignals(ids) }
        }
        return refusals
    }

    /// The same of the steps of a workflow.
    /// - Returns: the first one that is refused.
    func findParents(of draft: inout WorkflowDraft) async -> (step: Int, refusal: SubmissionRefusal)? {
        var specs = draft.steps.map(\.spec)
        let refusals = await findParents(of: &specs)
        for (step, spec) in specs.enumerated() { draft.steps[step].spec = spec }
        return refusals.min { $0.key < $1.key }.map { ($0.key, $0.value) }
    }

    /// Asking again does no harm, so no outcome leaves a doubt about who waits for them.
    func signalTasks(_ signals: [TaskSpec]) async -> [SubmissionOutcome] {
        await submitKeyed(signals).map { outcome in
            guard case .refused(.unconfirmed) = outcome else { return outcome }
            return .refused(.unavailable("the node that owns the signal is not responding; try again"))
        }
    }

    private func refusedForParents(_ specs: [TaskSpec]) async -> [Int: SubmissionRefusal] {
        func named(_ spec: TaskSpec) -> [(offset: Int, element: TaskID)] {
            let signals = spec.signals.map(\.position)
            return spec.dependencies.parents.enumerated().filter { !signals.contains($0.offset) }
        }
        var seen: Set<TaskID> = []
        let parents = specs.flatMap { named($0) }.map { $0.element }.filter { seen.insert($0).inserted }
        guard !parents.isEmpty else { return [:] }
        let looks = Dictionary(
            await look(after: parents).map { ($0.parent, $0.look) }, uniquingKeysWith: { first, _ in first })
        var refusals: [Int: SubmissionRefusal] = [:]
        for (position, spec) in specs.enumerated() {
            var unknown: [Int] = []
            for (index, parent) in named(spec) {
                switch looks[parent] {
                case .unknown, nil: unknown.append(index)
                case .unavailable(let reason):
                    refusals[position] = .unavailable(
                        "cannot verify that dependency \(parent) exists: \(reason)")
                case .ended(let outcome) where outcome.end == .lost: unknown.append(index)
                case .ended, .open: break
                }
            }
            if !unknown.isEmpty { refusals[position] = .unknownParents(unknown) }
        }
        return refusals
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
    static let parentLookups = 32
}
