import ApusEventLoop
import ApusPrimitives
import ApusService
import ApusTaskLedger
import Synchronization

/// Implements `ClusterService`. Serves client requests from this node's own ledgers, or forwards them to the peers that
/// own the data.
final class NodeService: ClusterService {
    let node: NodeContext
    /// The data directories of the nodes that recently reported a full disk, by node name.
    let fullDisks = Mutex(
        Table<NodeName, String>(
            "full_disks", limit: Limits.members, age: Limits.fullDiskCacheTTL, whenFull: .dropOldest))

    init(_ node: NodeContext) { self.node = node }

    var nodeName: NodeName { node.name }
    var components: NodeComponents { node.components }

    // MARK: Submission

    func validateAndSubmit(_ specs: [TaskSpec]) async -> [SubmissionOutcome] {
        if specs.allSatisfy(needsNoLookup) { return specs.isEmpty ? [] : await acceptOrForward(specs) }
        if specs.contains(where: \.needsNewFeatureLevel), let rejection = await raiseFeatureLevel() {
            let others = await validateAndSubmit(specs.filter { !$0.needsNewFeatureLevel })
            let rejected = specs.filter(\.needsNewFeatureLevel).map { _ in SubmissionOutcome.rejected(rejection) }
            return mergeOutcomes(rejected, others, isFirst: specs.map(\.needsNewFeatureLevel))
        }
        var specs = specs
        let required = specs.map(\.requiredTypes)
        let wanted = Set(required.joined())
        let known = await submittableTypes(including: wanted)
        let unknown = wanted.subtracting(known).map { ($0, nearestName(to: $0, among: known)) }
        let nearest = Dictionary(uniqueKeysWithValues: unknown)
        let validationFailures = zip(specs, required).map { spec, types -> SubmissionRejection? in
            if let nearest = nearest[spec.type] { return .unknownTaskType(nearest: nearest) }
            for type in types { if let nearest = nearest[type] { return .unknownNestedType(type, nearest: nearest) } }
            // Webhooks are never sent unsigned.
            return spec.callbackURL != nil && !signsCallbacks ? .callbackUnsigned : nil
        }
        let parents = await resolveDependencies(of: &specs) { validationFailures[$0] == nil }
        let rejections = validationFailures.enumerated().map { position, failure in failure ?? parents[position] }
        let valid = zip(specs, rejections).filter { $0.1 == nil }.map(\.0)
        return mergeOutcomes(
            valid.isEmpty ? [] : await acceptOrForward(valid), rejections.compactMap { $0.map { .rejected($0) } },
            isFirst: rejections.map { $0 == nil })
    }

    /// Returns whether a task can be accepted without looking up types or dependencies, which is true of most tasks.
    private func needsNoLookup(_ spec: TaskSpec) -> Bool {
        spec.dependencies.isEmpty && spec.callbackURL == nil && !spec.hasExtendedFields
            && !spec.type.hasPrefix(TaskSpec.reservedTypePrefix)
            && (components.slots.serves(spec.type) || node.capabilities.taskTypesOfWorkers.contains(spec.type))
    }

    /// Interleaves the outcomes of two parts of a submission to restore the original order.
    func mergeOutcomes(
        _ first: [SubmissionOutcome], _ second: [SubmissionOutcome], isFirst: [Bool]
    ) -> [SubmissionOutcome] {
        var (first, second) = (first[...], second[...])
        return isFirst.map { isFirst in
            (isFirst ? first.popFirst() : second.popFirst())
                ?? .rejected(.unavailable("the task could not be routed to a node; try again"))
        }
    }

    /// Accepts validated tasks on this node, and forwards those that it cannot accept to other nodes.
    private func acceptOrForward(_ specs: [TaskSpec]) async -> [SubmissionOutcome] {
        if specs.contains(where: { $0.homeShard != nil }) { return await submitMixedBatch(specs) }
        switch await components.queue.submit(specs) {
        case .success(let tasks): return tasks.map(SubmissionOutcome.accepted)
        case .failure(.unconfirmed(let ids)): return ids.map { .rejected(.unconfirmed($0)) }
        case .failure(.full): return await submitUpToCapacity(specs)
        case .failure(.queueFull(let queue, let localCapacity)):
            return await submitForwardingOverflow(specs, localCapacity: localCapacity, in: queue)
        case .failure(.diskFull):
            return await forwardSubmission(
                specs, after: .diskFull([FullDisk(node: node.name, directory: node.configuration.dataDirectory)]))
        case .failure(.notAnOwner):
            return await forwardSubmission(specs, after: await notAcceptingRejection())
        }
    }

    func notAcceptingRejection() async -> SubmissionRejection {
        .unavailable(await components.queue.notAcceptingReason)
    }

    /// Accepts as many leading tasks as this node has capacity for, and forwards the remainder.
    private func submitUpToCapacity(_ specs: [TaskSpec]) async -> [SubmissionOutcome] {
        let count = await components.queue.capacity(for: specs)
        guard count > 0, count < specs.count else {
            return await forwardSubmission(specs, after: .full(retryAfter: await components.queue.retryAfter(specs)))
        }
        let first = await validateAndSubmit(Array(specs.prefix(count)))
        let remainder = Array(specs.dropFirst(count))
        return first
            + (await forwardSubmission(
                remainder, after: .full(retryAfter: await components.queue.retryAfter(remainder))))
    }

    private func submitMixedBatch(_ specs: [TaskSpec]) async -> [SubmissionOutcome] {
        let keyed = specs.filter { $0.homeShard != nil }
        if keyed.count == specs.count { return await submitKeyed(specs) }
        async let keyedOutcomes = submitKeyed(keyed)
        let others = await acceptOrForward(specs.filter { $0.homeShard == nil })
        return mergeOutcomes(await keyedOutcomes, others, isFirst: specs.map { $0.homeShard != nil })
    }

    /// The task types that any node or worker can run. The cluster's reserved types are excluded, because a client that
    /// could submit them could make the cluster sign arbitrary content.
    var taskTypes: [String] {
        let localTypes = components.slots.taskTypes
        // Types with an endpoint are served as soon as the setting takes effect, which happens on all nodes at once.
        let endpointTypes = (settings?.types ?? []).filter { $0.endpoint != nil }.map(\.name)
        let others = node.capabilities.taskTypesOfOthers.union(node.capabilities.taskTypesOfWorkers).union(
            endpointTypes
        ).subtracting(localTypes)
        return (others.isEmpty ? localTypes : (localTypes + others).sorted()).filter {
            !$0.hasPrefix(TaskSpec.reservedTypePrefix)
        }
    }

    var signsCallbacks: Bool { node.configuration.signsCallbacks }

    // MARK: Node status

    func isLive() async -> Bool { node.now - node.platform.lastTurn() < .seconds(1) }

    func notReadyReason() async -> String? { await components.queue.notReadyReason }

    func replicaShortage() async -> String? { await components.queue.replicaShortage }

    func drain(leave: Bool) async {
        await components.queue.drain()
        await components.slots.drain()
        if leave { components.node.requestStop(NodeCore.leaveRequestedByClient) }
    }
}
