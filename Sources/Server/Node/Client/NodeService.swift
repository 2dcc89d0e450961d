import ApusEventLoop
import ApusPrimitives
import ApusService
import ApusTaskLedger
import Synchronization

/// What a node does for its clients: answers from its own ledgers, or asks the peers that have what is wanted.
final class NodeService: ClusterService {
    let node: NodeContext
    /// Nodes that had no room on their disks when they were asked last, and when that was.
    let fullDisks = Mutex(
        Table<NodeName, String>("full_disks", limit: Limits.members, age: Limits.fullDiskMemory, whenFull: .dropOldest))

    init(_ node: NodeContext) { self.node = node }

    var nodeName: NodeName { node.name }
    var actors: Colleagues { node.colleagues }

    // MARK: Submission

    func take(_ specs: [TaskSpec]) async -> [SubmissionOutcome] {
        if specs.allSatisfy(isPlain) { return specs.isEmpty ? [] : await accept(specs) }
        if specs.contains(where: \.needsNewWords), let refusal = await useNewWords() {
            let others = await take(specs.filter { !$0.needsNewWords })
            let refused = specs.filter(\.needsNewWords).map { _ in SubmissionOutcome.refused(refusal) }
            return merged(refused, others, isFirst: specs.map(\.needsNewWords))
        }
        var specs = specs
        let required = specs.map(\.requiredTypes)
        let wanted = Set(required.joined())
        let known = await taskTypes(for: wanted)
        let unknown = wanted.subtracting(known).map { ($0, nearestName(to: $0, among: known)) }
        let nearest = Dictionary(uniqueKeysWithValues: unknown)
        let objections = zip(specs, required).map { spec, types -> SubmissionRefusal? in
            if let nearest = nearest[spec.type] { return .unknownTaskType(nearest: nearest) }
            for type in types { if let nearest = nearest[type] { return .unknownNestedType(type, nearest: nearest) } }
            // Nobody is told of anything without a signature.
            return spec.callbackURL != nil && !signsCallbacks ? .callbackUnsigned : nil
        }
        let parents = await findParents(of: &specs) { objections[$0] == nil }
        let refusals = objections.enumerated().map { position, objection in objection ?? parents[position] }
        let fit = zip(specs, refusals).filter { $0.1 == nil }.map(\.0)
        return merged(
            fit.isEmpty ? [] : await accept(fit), refusals.compactMap { $0.map { .refused($0) } },
            isFirst: refusals.map { $0 == nil })
    }

    /// Whether nothing has to be looked up before it is accepted, as for most tasks.
    private func isPlain(_ spec: TaskSpec) -> Bool {
        spec.dependencies.isEmpty && spec.callbackURL == nil && !spec.hasNovelties
            && !spec.type.hasPrefix(TaskSpec.reservedTypes)
            && (actors.slots.serves(spec.type) || node.taskTypesOfWorkers.contains(spec.type))
    }

    /// The outcomes of two parts of a submission, in the order of the whole.
    func merged(
        _ first: [SubmissionOutcome], _ second: [SubmissionOutcome], isFirst: [Bool]
    ) -> [SubmissionOutcome] {
        var (first, second) = (first[...], second[...])
        return isFirst.map { isFirst in
            (isFirst ? first.popFirst() : second.popFirst())
                ?? .refused(.unavailable("the task could not be routed to a node; try again"))
        }
    }

    /// Here, or where there is room.
    private func accept(_ specs: [TaskSpec]) async -> [SubmissionOutcome] {
        if specs.contains(where: { $0.homeShard != nil }) { return await submitWithKeys(specs) }
        switch await actors.queue.submit(specs) {
        case .success(let tasks): return tasks.map(SubmissionOutcome.accepted)
        case .failure(.unconfirmed(let ids)): return ids.map { .refused(.unconfirmed($0)) }
        case .failure(.full): return await submitWhatFits(specs)
        case .failure(.queueFull(let queue, let room)): return await submit(specs, beyond: room, in: queue)
        case .failure(.diskFull):
            return await forward(
                specs, after: .diskFull([FullDisk(node: node.name, folder: node.configuration.dataDirectory)]))
        case .failure(.notAnOwner):
            return await forward(specs, after: await notAnOwner())
        }
    }

    func notAnOwner() async -> SubmissionRefusal { .unavailable(await actors.queue.whyNotAccepting) }

    /// The first of them here, as many as there is room for, and the others elsewhere.
    private func submitWhatFits(_ specs: [TaskSpec]) async -> [SubmissionOutcome] {
        let count = await actors.queue.fitting(specs)
        guard count > 0, count < specs.count else {
            return await forward(specs, after: .full(retryAfter: await actors.queue.retryAfter(specs)))
        }
        let first = await take(Array(specs.prefix(count)))
        let rest = Array(specs.dropFirst(count))
        return first + (await forward(rest, after: .full(retryAfter: await actors.queue.retryAfter(rest))))
    }

    private func submitWithKeys(_ specs: [TaskSpec]) async -> [SubmissionOutcome] {
        let keyed = specs.filter { $0.homeShard != nil }
        if keyed.count == specs.count { return await submitKeyed(specs) }
        async let atHome = submitKeyed(keyed)
        let others = await accept(specs.filter { $0.homeShard == nil })
        return merged(await atHome, others, isFirst: specs.map { $0.homeShard != nil })
    }

    /// What any node can run. Nobody can have the cluster's own types run, by whatever way: what it signs would not be its
    /// word any more.
    var taskTypes: [String] {
        let own = actors.slots.taskTypes
        // Nodes post tasks to endpoints as soon as the settings hold, which they do everywhere at once.
        let posted = (settings?.types ?? []).filter { $0.endpoint != nil }.map(\.name)
        let others = node.taskTypesOfOthers.union(node.taskTypesOfWorkers).union(posted).subtracting(own)
        return (others.isEmpty ? own : (own + others).sorted()).filter { !$0.hasPrefix(TaskSpec.reservedTypes) }
    }

    var signsCallbacks: Bool { node.configuration.signsCallbacks }

    // MARK: The node

    func isLive() async -> Bool { node.now - node.lastTurn() < .seconds(1) }

    func unreadiness() async -> String? { await actors.queue.unreadiness }

    func replicaShortage() async -> String? { await actors.queue.replicaShortage }

    func drain(leave: Bool) async {
        await actors.queue.drain()
        await actors.slots.drain()
        if leave { actors.node.stopBecause(NodeCore.askedToLeave) }
    }
}
