public import ApusPrimitives

/// The result of adding steps to a running workflow.
public enum ExtensionDecision: UInt8, Hashable, Sendable, CaseIterable {
    case done = 1
    /// This node does not own the workflow.
    case unknown
    /// The workflow starts no more steps, because it is failing, is being cancelled or has finished all its steps.
    case closed
    /// The steps cannot be added now, because the node has no capacity or the workflow is being recovered or retried. A
    /// later request may succeed.
    case full
    /// The workflow already has a step with the same name (ref) as one of the new steps.
    case duplicateRef
    /// The workflow would have too many steps or groups.
    case tooLarge
    /// A new step would wait for itself, through a group or through the workflow.
    case cycle
}

/// Adds steps to a running workflow, so that a step can decide at run time which work follows. A workflow does not
/// finish while a step is running, so the step's executor can always add to it.
///
/// Step names (refs) are unique within a workflow. A handler that adds the same steps again, after a lost response or
/// in a new attempt, therefore adds nothing. After a failover, the new primary does not recover steps that the old
/// primary could not commit, because their client got no response and retries.
extension TaskOwner {
    /// Adds all of the steps to a running workflow, or none of them. If `specs` is empty and `isLastPart` is false, the
    /// call only waits for earlier additions to commit, even if the workflow accepts no more steps.
    ///
    /// - Parameters:
    ///   - isLastPart: Whether no more steps will follow. If true, the placeholder step `(more)`, which keeps the
    ///     workflow open for further parts, is completed at once. Otherwise a failing new step could cancel that
    ///     placeholder.
    ///   - isContinuation: Whether a running task needs the steps. That also holds if their `addedBy` is running.
    ///   - requestID: If the result is `done`, identifies the `accepted` effect that is emitted once the steps are
    ///     committed.
    public mutating func extendWorkflow(
        _ workflowID: TaskID, withSteps specs: [TaskSpec], ids: [TaskID], isLastPart: Bool = false,
        isContinuation: Bool = false, requestID: UInt64,
        at now: Instant,
        timestamp: Timestamp
    ) -> ExtensionDecision {
        guard let index = ledgerIndex(of: workflowID), let record = ledgers[index].primary.state[workflowID],
            record.spec.kind == .workflow
        else {
            return .unknown
        }
        guard !specs.isEmpty || isLastPart else {
            acknowledgeSteps(specs, ofWorkflow: workflowID, requestID: requestID, inLedgerAt: index, at: now)
            return .done
        }
        // Make the client retry later if the ledger is being scanned after a failover, because the existing step names
        // are not all known yet. Do the same while a workflow retry is still restarting steps.
        guard !ledgers[index].recovery.isScanning, !record.isRestartingSteps else { return .full }
        let members = ledgers[index].ungroupedTasks(ofWorkflow: record)
        let gate =
            isLastPart ? members.first { $0.spec.workflow?.ref == TaskSpec.gateRef && $0.status != .completed } : nil
        guard gate?.status.isFinal != true else { return .closed }
        if !specs.isEmpty {
            if let rejection = stepAdditionRejection(
                for: specs, toWorkflow: record, ungroupedTasks: members,
                isContinuation: isContinuation || specs[0].addedBy.flatMap { task($0)?.lease } != nil, inLedgerAt: index
            ) {
                return rejection
            }
            guard !createsCycle(Array(zip(ids, specs)), inWorkflow: workflowID, inLedgerAt: index) else {
                return .cycle
            }
            let saga = members.compactMap(\.spec.saga).max { $0.rawValue < $1.rawValue }
            let acceptances = zip(ids, specs).map { id, spec in
                var spec = spec
                spec.saga = saga ?? spec.saga
                return Acceptance(id: id, spec: spec, at: now)
            }
            acceptAtomically(acceptances, inLedgerAt: index)
            // If a new step waits for a step group, evaluate the workflow again, because that group may already have
            // finished.
            if specs.contains(where: { $0.join != nil }) { dirtyWorkflows.insert(workflowID) }
        }
        if let gate {
            let token = FencingToken(run: gate.run, term: Term(0), attempt: 1)
            let end = ledgers[index].orderedEndTime(of: gate, timestamp: timestamp)
            self.appendEvent(
                .completed(gate.id, token, result: .inline(Array("null".utf8)), by: me.name, at: end),
                inLedgerAt: index,
                afterCommit: .ended(gate.id))
        }
        acknowledgeSteps(specs, ofWorkflow: workflowID, requestID: requestID, inLedgerAt: index, at: now)
        return .done
    }

    /// Returns whether the new steps would close a dependency cycle.
    ///
    /// No existing step depends on a new one directly, so every new cycle passes from a group to one of its new steps. The
    /// search therefore starts at the groups that grow, and follows what they wait for.
    private func createsCycle(_ steps: [(id: TaskID, spec: TaskSpec)], inWorkflow root: TaskID, inLedgerAt index: Int)
        -> Bool
    {
        enum Node: Hashable {
            case step(TaskID)
            case group(String)
        }
        guard !steps.contains(where: { $0.spec.dependencies.parents.contains(root) }) else { return true }
        let added = Dictionary(steps, uniquingKeysWith: { first, _ in first })
        func awaitedNodes(of spec: TaskSpec) -> [Node] {
            guard spec.workflow?.workflow == root else { return [] }
            return spec.dependencies.parents.map(Node.step) + (spec.join?.group.map { [.group($0)] } ?? [])
        }
        func awaitedNodes(of node: Node) -> [Node] {
            switch node {
            case .step(let id):
                added[id].map(awaitedNodes) ?? ledgers[index].primary.state.tasks.withRecord(id) {
                    awaitedNodes(of: $0.spec)
                } ?? []
            case .group(let name):
                // The existing steps of a group are summarized by their parents, because there may be 100,000.
                (ledgers[index].workflows[root]?.groups.first { $0.name == name }?.parents.map(Node.step) ?? [])
                    + steps.filter { $0.spec.group == name }.map { .step($0.id) }
            }
        }
        return Set(steps.compactMap(\.spec.group)).contains { name in
            var visited: Set<Node> = []
            var unvisited = steps.filter { $0.spec.group == name }.map { Node.step($0.id) }
            while let node = unvisited.popLast() {
                if node == .group(name) { return true }
                if visited.insert(node).inserted { unvisited += awaitedNodes(of: node) }
            }
            return false
        }
    }

    private func stepAdditionRejection(
        for specs: [TaskSpec], toWorkflow record: TaskRecord, ungroupedTasks members: [TaskRecord],
        isContinuation: Bool, inLedgerAt index: Int
    ) -> ExtensionDecision? {
        let workflowID = record.id
        let groups = ledgers[index].workflows[workflowID]?.groups ?? []
        let parts = members.compactMap(\.spec.workflow)
        guard !record.status.isFinal, record.failedBy == nil, !record.isCancelRequested,
            parts.allSatisfy(\.isStep),
            members.contains(where: { !$0.status.isFinal }) || groups.contains(where: \.hasUnfinishedSteps)
        else { return .closed }
        let grouped = specs.compactMap(\.group)
        guard groups.reduce(grouped.count, { $0 + $1.members.count }) <= Limits.groupedSteps,
            Set(grouped + groups.map(\.name)).count <= Limits.workflowGroups,
            hasRoom(forUngroupedSteps: specs.filter { $0.group == nil }, beside: members)
        else { return .tooLarge }
        guard prefixLengthWithinCapacity(of: specs, isContinuation: isContinuation) == specs.count,
            !ledgers[index].primary.isCongested
        else {
            return .full
        }
        let refs = Set(parts.map(\.ref))
        let isFree = { (ref: String) in !refs.contains(ref) && groups.allSatisfy { $0.stepID(forRef: ref) == nil } }
        return specs.allSatisfy { $0.workflow.map { isFree($0.ref) } ?? false } ? nil : .duplicateRef
    }

    /// The `then` step of a `for_each` step may exceed the limit on ungrouped steps. The items can join a group, but a step
    /// that waits for a group cannot. Such a step takes the room of a compensation that another step does not have, so that
    /// the workflow stays within `Limits.reportedWorkflowRecords`.
    private func hasRoom(forUngroupedSteps specs: [TaskSpec], beside members: [TaskRecord]) -> Bool {
        guard let step = specs.first, members.count + specs.count > Limits.workflowTasks else { return true }
        guard specs.count == 1, step.join != nil || !step.dependencies.isEmpty,
            step.addedBy.flatMap({ task($0) })?.spec.type == TaskSpec.forEachType
        else { return false }
        let used = members.count + members.count { $0.spec.workflow?.compensation != nil }
        return used + (step.join == nil ? Limits.workflowGroups : 0) < 2 * Limits.workflowTasks
    }
}
