import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

/// The entry point for tasks and workflows that clients submit over HTTP.
///
/// A submission is validated first: its types must be known and its dependencies must exist. A task with an
/// idempotency, ordering or deduplication key then goes to the key's home node (`KeyedSubmissionRouter`). Any other
/// task is offered to this node's queue, and is forwarded to a peer if the queue cannot accept it
/// (`SubmissionForwarder`).
///
/// A repeat of an accepted request succeeds even if the request would no longer be valid, because a client that was told
/// "nothing was accepted" could submit the work again under another key.
struct NodeSubmissionService: SubmissionService {
    let node: NodeContext
    /// The settings by which the current submission is routed. Nil if none of its tasks has a fairness key.
    var scopes: ClusterSettings?

    private var keyRouter: KeyedSubmissionRouter { KeyedSubmissionRouter(node: node, scopes: scopes) }

    var signsCallbacks: Bool { node.configuration.signsCallbacks }

    func submit(_ specs: [TaskSpec]) async -> [SubmissionOutcome] {
        await awaitAdmission(ofTaskCount: specs.count)
        return await resubmit(specs)
    }

    func resubmit(_ specs: [TaskSpec]) async -> [SubmissionOutcome] {
        let outcomes = await submitUnderCurrentSettings(specs)
        for case .rejected(let rejection) in outcomes { node.meters.countRejection(rejection) }
        return outcomes
    }

    /// Starts again for the tasks that got no decision because the scope of their idempotency key changed meanwhile.
    private func submitUnderCurrentSettings(_ specs: [TaskSpec]) async -> [SubmissionOutcome] {
        guard specs.contains(where: { $0.fairnessKey != nil }) else { return await routeAndSubmit(specs) }
        let scopes = node.settings ?? ClusterSettings()
        var outcomes = await Self(node: node, scopes: scopes).routeAndSubmit(specs)
        let outdated = outcomes.indices.filter {
            outcomes[$0].isUndecided && node.hasIdempotencyScopeChanged(of: specs[$0], since: scopes)
        }
        guard !outdated.isEmpty else { return outcomes }
        for (index, outcome) in zip(outdated, await submitUnderCurrentSettings(outdated.map { specs[$0] })) {
            // A task that may have been accepted must not be reported as definitely rejected.
            switch (outcomes[index], outcome) {
            case (_, .accepted), (_, .rejected(.keyConflict)), (.rejected(.unavailable), _): outcomes[index] = outcome
            default: break
            }
        }
        return outcomes
    }

    private func routeAndSubmit(_ submitted: [TaskSpec]) async -> [SubmissionOutcome] {
        let specs = scopes == nil ? submitted : submitted.map(routedByFairnessKey)
        let positions = scopes == nil ? [] : submitted.indices.filter { mayRepeatTaskInOtherScope(submitted[$0]) }
        var outcomes =
            if positions.isEmpty { await validateAndSubmit(specs) } else {
                await validateAndSubmit(specs, except: await outcomesInOtherScope(of: specs, at: positions))
            }
        outcomes = await node.admittingContinuations(among: specs, outcomes: outcomes) { await validateAndSubmit($0) }
        let invalid = outcomes.indices.filter { outcomes[$0].isValidationFailure && specs[$0].idempotency != nil }
        if !invalid.isEmpty {
            for (index, earlier) in zip(invalid, await earlierOutcomes(of: invalid.map { specs[$0] })) {
                outcomes[index] = earlier ?? outcomes[index]
            }
        }
        return outcomes
    }

    func submit(_ workflow: WorkflowDraft) async -> WorkflowSubmissionOutcome {
        await awaitAdmission(ofTaskCount: workflow.steps.count)
        var submission = await validateAndSubmit(workflow)
        if case .rejected(let rejection, _) = submission, rejection.isForBacklog,
            let caller = await node.verifiedCaller()
        {
            var continuation = workflow
            continuation.addedBy = caller
            submission = await validateAndSubmit(continuation)
        }
        let isInvalid =
            switch submission {
            case .rejected(let rejection, _): SubmissionOutcome.rejected(rejection).isValidationFailure
            case .unknownTaskTypes: true
            case .accepted, .repeated: false
            }
        if isInvalid, let id = await self.workflow(acceptedWith: workflow.idempotency) { return .repeated(id) }
        switch submission {
        case .rejected(let rejection, _): node.meters.countRejection(rejection, count: workflow.steps.count)
        case .unknownTaskTypes: node.meters.countRejection(.invalid, count: workflow.steps.count)
        case .accepted, .repeated: break
        }
        return submission
    }

    private func awaitAdmission(ofTaskCount count: Int) async {
        if count >= Limits.pacedBatchTasks { await node.queue.awaitAdmission(ofBatchOf: count) }
    }

    func workflow(acceptedWith idempotency: TaskSpec.Idempotency?) async -> TaskID? {
        guard let idempotency,
            case .accepted(let task)? = await earlierOutcomes(of: [
                TaskSpec(type: WorkflowDraft.taskType, idempotency: idempotency)
            ])[0]
        else { return nil }
        return task.id
    }

    /// Looks up the idempotency keys of tasks, without accepting any. Returns nil for a key that is free, and otherwise
    /// the response to a repeat or a conflict. If a key's home is unreachable, the result is that rejection.
    private func earlierOutcomes(of specs: [TaskSpec]) async -> [SubmissionOutcome?] {
        await keyRouter.submitKeyed(specs.map(\.idempotencyProbe)).map { outcome in
            switch outcome {
            case .accepted, .rejected(.keyConflict), .rejected(.unavailable), .rejected(.keyPending): outcome
            case .rejected: nil
            }
        }
    }

    /// Returns whether the queue's limits per key were added or removed within the lifetime of the task's idempotency
    /// key. See `IdempotencyScopes.swift`.
    private func mayRepeatTaskInOtherScope(_ spec: TaskSpec) -> Bool {
        guard spec.hasChangeableIdempotencyScope, let window = spec.idempotency?.window else { return false }
        // With `run_at`, the original's delay was longer than that of its repeat, by an unknown time.
        let lifetime = Duration.milliseconds(
            Int64(clamping: (spec.delay > 0 || spec.hasPastStartTime ? Limits.horizonMilliseconds : 0) + window))
        return scopes?.hasIdempotencyScopeChanged(ofQueue: spec.queue, since: node.timestamp - lifetime) == true
    }

    /// Returns the response to each task that repeats one in the other scope, or for which that cannot be ruled out.
    private func outcomesInOtherScope(of specs: [TaskSpec], at positions: [Int]) async -> [SubmissionOutcome?] {
        var probes = positions.map { specs[$0].idempotencyProbe }
        for index in probes.indices { probes[index].isRoutedByFairnessKey.toggle() }
        var outcomes = [SubmissionOutcome?](repeating: nil, count: specs.count)
        var unchecked: [Int] = []
        for (position, outcome) in zip(positions, await keyRouter.submitKeyed(probes)) {
            switch outcome {
            // The key is free, or belongs to a different request, perhaps with another fairness key.
            case .rejected(.late), .rejected(.keyConflict): continue
            case .rejected: unchecked.append(position)
            case .accepted: break
            }
            outcomes[position] = outcome
        }
        // A repeat within the current scope succeeds even if the other scope's home is full or unreachable.
        for (position, earlier) in zip(unchecked, await earlierOutcomes(of: unchecked.map { specs[$0] })) {
            outcomes[position] = earlier ?? outcomes[position]
        }
        return outcomes
    }

    func keyAdvice(after specs: [TaskSpec]) async -> KeyAdvice? { await node.queue.keyAdvice(after: specs) }

    /// Routes limited tasks to the home of their fairness key, where they can start without a request for credits.
    private func routedByFairnessKey(_ spec: TaskSpec) -> TaskSpec {
        var spec = spec
        if spec.hasPastStartTime { spec.hasPastStartTime = false }
        if spec.orderingKey == nil, scopes?.hasKeyLimits(spec) == true { spec.isRoutedByFairnessKey = true }
        return spec
    }

    /// Submits the tasks whose element of `decided` is nil, and returns the outcomes of all tasks.
    private func validateAndSubmit(_ specs: [TaskSpec], except decided: [SubmissionOutcome?]) async
        -> [SubmissionOutcome]
    {
        let submitted = await validateAndSubmit(zip(specs, decided).filter { $0.1 == nil }.map(\.0))
        return interleaveOutcomes(
            submitted, decided.compactMap(\.self), takingFromFirstWhere: decided.map { $0 == nil })
    }

    private func validateAndSubmit(_ specs: [TaskSpec]) async -> [SubmissionOutcome] {
        if specs.allSatisfy(canAcceptWithoutLookup) { return specs.isEmpty ? [] : await acceptOrForward(specs) }
        var specs = specs
        let required = specs.map(\.requiredTypes)
        // Only the SQS endpoint can pass a message move to this method, because the submission parser refuses its type.
        let wanted = Set(required.joined()).subtracting([TaskSpec.messageMoveType])
        let known = await node.typeService.submittableTypes(including: wanted)
        let unknown = wanted.subtracting(known).map { ($0, nearestName(to: $0, among: known)) }
        let nearest = Dictionary(uniqueKeysWithValues: unknown)
        let validationFailures = zip(specs, required).map { spec, types -> SubmissionRejection? in
            if let nearest = nearest[spec.type] { return .unknownTaskType(nearest: nearest) }
            for type in types { if let nearest = nearest[type] { return .unknownNestedType(type, nearest: nearest) } }
            // Reject a task with a callback URL if this node cannot sign webhooks, because webhooks are never sent
            // unsigned.
            return spec.callbackURL != nil && !node.configuration.signsCallbacks ? .callbackUnsigned : nil
        }
        let parents = await node.dependencyResolver.resolveDependencies(of: &specs) { validationFailures[$0] == nil }
        let rejections = validationFailures.enumerated().map { position, failure in failure ?? parents[position] }
        let valid = zip(specs, rejections).filter { $0.1 == nil }.map(\.0)
        return interleaveOutcomes(
            valid.isEmpty ? [] : await acceptOrForward(valid), rejections.compactMap { $0.map { .rejected($0) } },
            takingFromFirstWhere: rejections.map { $0 == nil })
    }

    /// Returns whether a task can be accepted without looking up types or dependencies, which is true of most tasks.
    private func canAcceptWithoutLookup(_ spec: TaskSpec) -> Bool {
        spec.dependencies.isEmpty && spec.callbackURL == nil && !spec.hasExtendedFields
            && !spec.type.hasPrefix(TaskSpec.reservedTypePrefix)
            && (node.attempts.hasHandler(forTaskType: spec.type)
                || node.capabilities.taskTypesOfWorkers.contains(spec.type)
                || node.settings?.isSQSTaskType(spec.type) == true)
    }

    /// Merges two lists of outcomes back into the order in which the tasks were submitted. `takingFromFirstWhere` has
    /// one element per task: true if the task's outcome is in `first`, and false if it is in `second`.
    private func interleaveOutcomes(
        _ first: [SubmissionOutcome], _ second: [SubmissionOutcome], takingFromFirstWhere: [Bool]
    ) -> [SubmissionOutcome] {
        var (first, second) = (first[...], second[...])
        return takingFromFirstWhere.map { isFirst in
            (isFirst ? first.popFirst() : second.popFirst())
                ?? .rejected(.unavailable("the task could not be routed to a node; try again"))
        }
    }

    /// Accepts validated tasks on this node, and forwards those that it cannot accept to other nodes.
    private func acceptOrForward(_ specs: [TaskSpec]) async -> [SubmissionOutcome] {
        if specs.contains(where: { $0.homeShard != nil }) { return await submitKeyedAndUnkeyedTasks(specs) }
        switch await node.queue.submit(specs) {
        case .success(let tasks): return tasks.map(SubmissionOutcome.accepted)
        case .failure(.unconfirmed(let ids)): return ids.map { .rejected(.unconfirmed($0)) }
        case .failure(.full): return await acceptUpToCapacityAndForwardRest(specs)
        case .failure(.queueFull(let queue, let localCapacity)):
            return await acceptAndForwardOverflow(specs, localCapacity: localCapacity, inQueue: queue)
        case .failure(.diskFull):
            return await node.forwarder.forwardSubmission(
                specs, after: .diskFull([FullDisk(node: node.name, directory: node.configuration.dataDirectory)]))
        case .failure(.notAnOwner):
            return await node.forwarder.forwardSubmission(specs, after: await rejectionWhileNotAcceptingTasks())
        }
    }

    private func rejectionWhileNotAcceptingTasks() async -> SubmissionRejection {
        .unavailable(await node.queue.notAcceptingReason)
    }

    /// Accepts as many leading tasks as this node has capacity for, and forwards the remainder.
    private func acceptUpToCapacityAndForwardRest(_ specs: [TaskSpec]) async -> [SubmissionOutcome] {
        let count = await node.queue.acceptableTaskCount(of: specs)
        guard count > 0, count < specs.count else {
            return await node.forwarder.forwardSubmission(
                specs, after: .full(retryAfter: await node.queue.secondsUntilCapacityIsAvailable(for: specs)))
        }
        let first = await validateAndSubmit(Array(specs.prefix(count)))
        let remainder = Array(specs.dropFirst(count))
        return first
            + (await node.forwarder.forwardSubmission(
                remainder,
                after: .full(retryAfter: await node.queue.secondsUntilCapacityIsAvailable(for: remainder))))
    }

    private func submitKeyedAndUnkeyedTasks(_ specs: [TaskSpec]) async -> [SubmissionOutcome] {
        let keyed = specs.filter { $0.homeShard != nil }
        if keyed.count == specs.count { return await keyRouter.submitKeyed(specs) }
        async let keyedOutcomes = keyRouter.submitKeyed(keyed)
        let others = await acceptOrForward(specs.filter { $0.homeShard == nil })
        return interleaveOutcomes(await keyedOutcomes, others, takingFromFirstWhere: specs.map { $0.homeShard != nil })
    }

    /// Accepts up to `localCapacity` tasks of `queue` on this node, and forwards the queue's remaining tasks to other
    /// nodes. The queue's size limit is divided among the nodes, so other nodes may still have capacity.
    private func acceptAndForwardOverflow(_ specs: [TaskSpec], localCapacity: Int, inQueue queue: String) async
        -> [SubmissionOutcome]
    {
        var taken = 0
        let isOverflow = specs.map { spec in
            guard spec.queue == queue else { return false }
            taken += 1
            return taken > localCapacity
        }
        let localSpecs = zip(specs, isOverflow).filter { !$0.1 }.map(\.0)
        let others = zip(specs, isOverflow).filter(\.1).map(\.0)
        // If a concurrent submission has used up the local capacity in the meantime, `validateAndSubmit` calls this
        // function again. The recursion terminates, because `localCapacity` is smaller each time.
        let localOutcomes = localSpecs.isEmpty ? [] : await validateAndSubmit(localSpecs)
        return interleaveOutcomes(
            await node.forwarder.forwardSubmission(others, after: .queueFull(queue, in: node.settings)), localOutcomes,
            takingFromFirstWhere: isOverflow)
    }

    /// Validates a workflow and stores all of it in one ledger: this node's ledger, or that of the first peer that has
    /// capacity.
    private func validateAndSubmit(_ workflow: WorkflowDraft) async -> WorkflowSubmissionOutcome {
        let known = await node.typeService.submittableTypes(including: workflow.taskTypes)
        let unknown = workflow.taskTypes.subtracting(known).indexSorted()
        if let first = unknown.first {
            return .unknownTaskTypes(unknown, nearest: nearestName(to: first, among: known))
        }
        if workflow.hasCallbacks, !node.configuration.signsCallbacks { return .rejected(.callbackUnsigned, step: nil) }
        if await node.taskFinder.isKeyOfStepsHeld(workflow, within: workflow.idempotency?.startingTask) {
            return .rejected(.keyDeadlock, step: nil)
        }
        var workflow = workflow
        if let (step, rejection) = await node.dependencyResolver.resolveDependencies(of: &workflow) {
            return .rejected(rejection, step: step)
        }
        if workflow.idempotency != nil { return await keyRouter.submitKeyed(workflow) }
        let reason: SubmissionRejection
        switch await node.queue.submit(workflow) {
        case .success(let tasks): return .accepted(tasks)
        case .failure(.unconfirmed(let ids)): return .rejected(.unconfirmed(ids[0]), step: nil)
        case .failure(.full):
            reason = .full(
                retryAfter: await node.queue.secondsUntilCapacityIsAvailable(for: workflow.steps.map(\.spec)))
        case .failure(.queueFull(let queue, _)): reason = .queueFull(queue, in: node.settings)
        case .failure(.diskFull):
            reason = .diskFull([FullDisk(node: node.name, directory: node.configuration.dataDirectory)])
        case .failure(.notAnOwner): reason = await rejectionWhileNotAcceptingTasks()
        }
        let outcomes = await node.forwarder.forwardBatch(
            taskCount: workflow.steps.count + 1, isAtomic: true, after: reason
        ) {
            workflow.rootAndStepSpecs(ids: $1)
        }
        var accepted: [AcceptedTask] = []
        for outcome in outcomes {
            switch outcome {
            case .accepted(let task): accepted.append(task)
            case .rejected(let rejection): return .rejected(rejection, step: nil)
            }
        }
        return .accepted(accepted)
    }
}

extension TaskSpec {
    /// A task with the same idempotency key that is never accepted. A key's home recognizes a repeat before it rejects a
    /// task that has already expired.
    fileprivate var idempotencyProbe: TaskSpec {
        var probe = TaskSpec(
            type: type, queue: queue, expiry: 0, idempotency: idempotency, orderingKey: orderingKey,
            fairnessKey: fairnessKey)
        probe.isRoutedByFairnessKey = isRoutedByFairnessKey
        return probe
    }
}

extension SubmissionOutcome {
    fileprivate var isUndecided: Bool {
        switch self {
        case .rejected(.unavailable), .rejected(.keyPending): true
        case .accepted, .rejected: false
        }
    }

    /// Whether the submission failed a check whose result depends on time or on the cluster's state.
    fileprivate var isValidationFailure: Bool {
        switch self {
        case .rejected(.unknownTaskType), .rejected(.unknownNestedType), .rejected(.unknownParents),
            .rejected(.callbackUnsigned):
            true
        case .accepted, .rejected: false
        }
    }
}

extension SubmissionRejection {
    /// Returns the rejection for a full queue, with the queue's limits from `settings`.
    static func queueFull(_ queue: String, in settings: ClusterSettings?) -> SubmissionRejection {
        let limits = settings?.queueSettings(named: queue)
        return .queueFull(queue, limit: QueueBounds(length: limits?.maxLength, bytes: limits?.maxBytes), retryAfter: 1)
    }
}
