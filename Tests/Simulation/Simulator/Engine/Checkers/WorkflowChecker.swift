import ApusPrimitives
import ApusTaskLedger

/// Checks the final state of workflows at the end of a run.
///
/// - An acknowledged workflow exists with all its tasks, in a ledger or in the registry, and has finished.
/// - A workflow has completed if and only if all its steps have completed.
/// - Each step added at run time exists once, under the ID that the response returned, and no other steps exist.
///   `LedgerHistory` checks at commit time that the workflow does not finish before such steps.
/// - If the workflow did not complete, exactly the completed steps that have a compensation were compensated: once
///   each, one at a time, in reverse order.
/// - Exactly the callbacks that match the workflow's outcome were created, once each.
/// - An idempotency key has only one workflow.
struct WorkflowChecker {
    private let world: World
    private let inspector: ClusterInspector
    private let submissions: Submissions
    private let exemptions: Exemptions

    init(_ checker: FinalChecker) {
        world = checker.world
        inspector = checker.inspector
        submissions = checker.submissions
        exemptions = checker.exemptions
    }

    func firstViolation(in records: [TaskID: TaskRecord]) -> Violation? {
        var members: [TaskID: [TaskRecord]] = [:]
        var bound: [String: TaskID] = [:]
        for id in records.keys.sorted() {
            if let record = records[id], record.spec.kind == .workflow, let key = record.spec.idempotency?.key {
                let since = [id, bound[key]].lazy.compactMap { $0.flatMap(submissions.firstSendTime) }.first
                if let first = bound[key], !inspector.isIdempotencyKeyExempt(of: first, sentAt: since),
                    !inspector.isIdempotencyKeyExempt(of: id, sentAt: since)
                {
                    return Violation(
                        .keyTwice, "the workflows \(first) and \(id) were accepted under one key", at: world.now)
                }
                bound[key] = id
            }
            guard let record = records[id], let part = record.spec.workflow, part.workflow != id else { continue }
            members[part.workflow, default: []].append(record)
        }
        for id in submissions.workflows.accepted {
            guard let known = submissions.workflows[id], !inspector.isExemptFromChecks(id, sentAt: known.sentAt) else {
                continue
            }
            guard let root = records[id] else {
                if isInRegistry(id) { continue }
                return Violation(.lost, "the workflow \(id) was accepted, but no longer exists", at: world.now)
            }
            // After a bulk retry or purge of dead letters, the steps no longer show why the workflow ended as it did.
            if submissions.lastBulkRetry != nil || submissions.isBulkPurgeRequested(forQueue: nil) { continue }
            if let problem = workflowProblem(of: root, members: members[id] ?? [], submission: known) {
                return Violation(.falseWorkflow, "the workflow \(id), \(root.status.name), \(problem)", at: world.now)
            }
        }
        return nil
    }

    /// Returns whether the registry stores the whole workflow, or Redis has lost it or could not store it in time.
    private func isInRegistry(_ id: TaskID) -> Bool {
        world.redis?.hasResult(of: id) == true || exemptions.mayBeLostAfterEviction(id)
    }

    private func workflowProblem(
        of root: TaskRecord, members: [TaskRecord], submission known: SubmittedWorkflows.KnownWorkflow
    ) -> String? {
        let steps = members.filter { $0.spec.workflow?.isStep == true }
        if let problem = unexpectedStepProblem(in: steps, submission: known) { return problem }
        // With short retention, any step may have been evicted by now.
        if world.settings.hasShortRetention, isInRegistry(root.id) { return nil }
        if let missing = missingStepProblem(of: root.id, steps: steps, submission: known) {
            // The ledger keeps all steps until the registry has the whole workflow, and then evicts the oldest steps
            // first.
            return isInRegistry(root.id) ? nil : missing
        }
        let isComplete = steps.allSatisfy { $0.status == .completed }
        guard (root.status == .completed) == isComplete else {
            return "has steps that are \(steps.map(\.status.name))"
        }
        if root.status == .cancelled, !known.isCancelRequested { return "was cancelled without a request" }
        return compensationProblem(steps: steps, members: members, allStepsCompleted: isComplete) ?? callbackProblem(
            members: members, allStepsCompleted: isComplete, submission: known)
            ?? dependencyOrderProblem(in: steps)
    }

    /// Returns a problem if the workflow has a step that no client or handler requested, or has the same step twice.
    /// Otherwise returns nil.
    private func unexpectedStepProblem(in steps: [TaskRecord], submission known: SubmittedWorkflows.KnownWorkflow)
        -> String?
    {
        // Compute the allowed step names (refs) from the submitted workflow, not from the steps in the ledger. The
        // ledger may evict a step before it evicts the steps that this step added.
        let addable = known.addable.union(
            known.draft.steps.flatMap {
                Self.stepRefsIncludingDescendants(of: $0.ref, script: HandlerScript($0.spec.payload))
            })
        var refs: Set<String> = []
        for step in steps {
            let ref = step.spec.workflow?.ref ?? ""
            guard addable.contains(ref) else { return "has a step \(ref) (\(step.id)) that no client submitted" }
            guard refs.insert(ref).inserted else { return "has two steps named \(ref)" }
        }
        return nil
    }

    /// Returns a problem if the workflow lacks a step that was acknowledged to a client or added by a completed step.
    /// Otherwise returns nil.
    private func missingStepProblem(
        of root: TaskID, steps: [TaskRecord], submission known: SubmittedWorkflows.KnownWorkflow
    ) -> String? {
        let ids = Dictionary(
            steps.map { ($0.spec.workflow?.ref ?? "", $0.id) }, uniquingKeysWith: { first, _ in first })
        let completed = Set(steps.filter { $0.status == .completed }.compactMap { $0.spec.workflow?.ref })
        let added = known.draft.steps.flatMap {
            Self.refsAdded(by: $0.ref, script: HandlerScript($0.spec.payload), completedRefs: completed)
        }
        if let ref = (known.draft.steps.map(\.ref) + added).first(where: { ids[$0] == nil }) {
            return "has \(steps.count) steps, but lacks \(ref)"
        }
        for addition in world.observations.additions + submissions.workflows.additions
        where addition.workflow == root {
            for (ref, id) in zip(addition.refs, addition.ids) where ids[ref] != id {
                return
                    "has \(ids[ref].map { "\($0)" } ?? "nothing") as step \(ref), but \(addition.task) received \(id)"
            }
        }
        return nil
    }

    /// Returns the name (`ref`) of a step, followed by the names of all steps that its script adds directly or
    /// indirectly.
    private static func stepRefsIncludingDescendants(of ref: String, script: HandlerScript?) -> [String] {
        guard let script else { return [ref] }
        return [ref]
            + zip(script.childRefs(of: ref), script.childScripts).flatMap {
                stepRefsIncludingDescendants(of: $0, script: $1)
            }
    }

    /// Returns the names of the steps that a step and its descendants must have added, because they have completed.
    private static func refsAdded(by ref: String, script: HandlerScript?, completedRefs: Set<String>) -> [String] {
        guard let script else { return [] }
        let children = script.childRefs(of: ref)
        return (completedRefs.contains(ref) ? children : [])
            + zip(children, script.childScripts).flatMap { refsAdded(by: $0, script: $1, completedRefs: completedRefs) }
    }

    private func compensationProblem(steps: [TaskRecord], members: [TaskRecord], allStepsCompleted isComplete: Bool)
        -> String?
    {
        func finishedBefore(_ a: TaskRecord, _ b: TaskRecord) -> Bool {
            (a.finishedAt?.milliseconds ?? 0, a.id) < (b.finishedAt?.milliseconds ?? 0, b.id)
        }
        let undone = steps.filter { $0.status == .completed && $0.spec.workflow?.compensation != nil }
        let wanted = isComplete ? [] : undone.sorted { finishedBefore($1, $0) }.map(\.id)
        var made: [(step: TaskID, record: TaskRecord)] = []
        for member in members {
            if case .compensation(let step)? = member.spec.workflow?.role { made.append((step, member)) }
        }
        // Sort compensations by start time, because their IDs may come from different clocks.
        func startTime(of record: TaskRecord) -> Instant {
            world.observations.runs(of: record.id).first?.began ?? .distantFuture
        }
        made.sort { (startTime(of: $0.record), $0.record.id) < (startTime(of: $1.record), $1.record.id) }
        guard made.map(\.step) == wanted else {
            return "compensated \(made.map(\.step)), expected \(wanted)"
        }
        var before: Instant?
        for (_, record) in made {
            let runs = world.observations.runs(of: record.id)
            if let before, let first = runs.first, first.began < before {
                return
                    "started the compensation \(record.id) at \(first.began), before the previous one finished at \(before)"
            }
            // Take the compensation's earliest completion as its finish time, because an abandoned attempt may keep
            // running and complete later.
            before = runs.filter { $0.end == .completed }.compactMap(\.ended).min() ?? before
        }
        return nil
    }

    private func callbackProblem(
        members: [TaskRecord], allStepsCompleted isComplete: Bool, submission known: SubmittedWorkflows.KnownWorkflow
    ) -> String? {
        var made: [UInt8] = []
        for member in members {
            if case .callback(let occasion)? = member.spec.workflow?.role { made.append(occasion.rawValue) }
        }
        let wanted = known.draft.plan.callbacks.map(\.occasion)
            .filter { $0 == .always || ($0 == .failure) == !isComplete }.map(\.rawValue)
        return made.sorted() == wanted.sorted() ? nil : "created the callbacks \(made), expected \(wanted)"
    }

    /// Returns a problem if a step started before its dependencies had completed. Otherwise returns nil.
    private func dependencyOrderProblem(in steps: [TaskRecord]) -> String? {
        for step in steps where step.spec.dependencies.onFailure == .cancel {
            guard let began = world.observations.runs(of: step.id).first?.began else { continue }
            for parent in step.spec.dependencies.parents {
                let ended = world.observations.runs(of: parent).filter { $0.end == .completed }.compactMap(\.ended)
                    .min()
                guard let ended, ended <= began else { return "started \(step.id) before \(parent) had completed" }
            }
        }
        return nil
    }
}
