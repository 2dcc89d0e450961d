import ApusPrimitives
import ApusTaskLedger

/// Workflows with groups, and their mending, entry by entry.
///
/// - A step that joins a group is released when the gate has completed and the group has ended, or its patience is over.
/// - No step is leased while one that it needs has not completed, or is undone.
/// - Mending leaves no step that had ended without success, none that is undone, and none that came after such a one.
/// - Each run of a workflow ends as its steps say, with compensations and callbacks of its own. One that pauses does not fail.
/// - No task of an open workflow is forgotten.
/// - An `apus.workflow` task starts at most one workflow, and completes only if that has.
extension ErrandChecker {
    struct Workflow {
        var steps: [TaskID] = []
        /// The compensations and callbacks of the present run.
        var followUps: [WorkflowPart.Role] = []
        /// By which entry each step was undone last. Never iterated.
        var undone: [TaskID: Int] = [:]
        var mends = 0
        /// By which entry the present run began.
        var begin = 0
    }

    /// - Parameter course: of the task, after the event.
    mutating func take(ofWorkflow event: LedgerEvent, _ position: Int, _ id: TaskID, _ course: Course) throws(Violation)
    {
        guard let part = course.spec.workflow else { return }
        let root = part.workflow
        var workflow = workflows[root] ?? Workflow()
        var problem: String?
        switch (event, part.role) {
        case (.accepted, .step): workflow.steps.append(id)
        case (.accepted, .compensation), (.accepted, .callback): workflow.followUps.append(part.role)
        case (.completed, .compensation(let step)): workflow.undone[step] = position
        case (.retried, .root):
            workflow.mends += 1
            workflow.begin = position
            workflow.followUps = []
        case (.released, .root): problem = leftOut(of: workflow)
        case (.workflowEnded(_, let status, _, _, _), .root(let plan)):
            problem = endProblem(of: root, workflow, status, plan)
        case (.released, .step) where course.pause == nil: try checkJoin(of: id, course, workflow)
        case (.leased, .step): try checkParents(of: id, course, workflow)
        case (.forgotten, .step) where courses[root]?.end == nil: problem = "is open, and its step \(id) is forgotten"
        default: break
        }
        workflows[root] = workflow
        if let problem { throw wrong(.falseWorkflow, "the workflow \(root) \(problem)") }
    }

    func checkMends() throws(Violation) {
        for id in ids where courses[id]?.spec.isWorkflow == true && isAllSeen(of: id) {
            let (told, mends) = (sent.workflows[id] ?? .init(), workflows[id]?.mends ?? 0)
            guard mends < told.mendsDone || mends > told.mendsAsked else { continue }
            throw wrong(
                .wishUndone, "\(id) was mended \(mends) times; \(told.mendsDone) of \(told.mendsAsked) were answered")
        }
    }

    func checkNestedWorkflows() throws(Violation) {
        var started: [TaskID: TaskID] = [:]
        for id in ids {
            guard let task = courses[id]?.spec.startingTask else { continue }
            if let other = started.updateValue(id, forKey: task) {
                throw wrong(.falseWorkflow, "\(task) has started both \(other) and \(id)")
            }
            if courses[task]?.end?.kind == "completed", isAllSeen(of: id), courses[id]?.end?.kind != "completed" {
                throw wrong(.falseWorkflow, "\(task) has completed, and its workflow \(id) has not")
            }
        }
    }

    /// It has completed, and was not undone since.
    private func holds(_ step: TaskID, in workflow: Workflow) -> Bool {
        guard let end = courses[step]?.end else { return false }
        return end.kind == "completed" && end.position > workflow.undone[step] ?? -1
    }

    private func checkJoin(of id: TaskID, _ course: Course, _ workflow: Workflow) throws(Violation) {
        guard let join = course.spec.join else { return }
        let awaited = workflow.steps.first { step in
            guard let other = courses[step], other.spec.isGate || other.spec.group == join.group else { return false }
            return join.onFailure == .run && !other.spec.isGate ? other.end == nil : !holds(step, in: workflow)
        }
        guard let awaited else { return }
        guard let patience = join.patience else {
            throw wrong(.startedBlocked, "\(id) is released from its group, and \(awaited) holds it back")
        }
        let name = course.spec.workflow.flatMap { courses[$0.workflow]?.spec.metadata.first?.value }
        guard let sentAt = name.flatMap({ sent.sentAt[$0] }), workflow.mends == 0,
            let began = world.observations.runs(of: id).first?.began, isShorter(began - sentAt, than: patience)
        else { return }
        throw wrong(
            .tooEarly, "\(id) starts after \((began - sentAt).milliseconds) of \(patience) ms without \(awaited)")
    }

    private func checkParents(of id: TaskID, _ course: Course, _ workflow: Workflow) throws(Violation) {
        if course.spec.join != nil, course.pause == nil, !course.isReleased {
            throw wrong(.startedBlocked, "\(id) is leased, and was not released from its group")
        }
        guard course.spec.dependencies.onFailure != .run else { return }
        for parent in course.spec.dependencies.parents where workflow.steps.contains(parent) {
            guard !holds(parent, in: workflow) else { continue }
            throw wrong(.startedBlocked, "\(id) is leased, and \(parent) has not completed, or is undone")
        }
    }

    private func leftOut(of workflow: Workflow) -> String? {
        for step in workflow.steps {
            guard let course = courses[step], let end = course.end, end.position < workflow.begin else { continue }
            guard holds(step, in: workflow) else { return "is mended without \(step), which is \(end.kind), or undone" }
            let parent = course.spec.dependencies.parents.first { workflow.undone[$0] ?? -1 > end.position }
            if let parent { return "is mended without \(step), after the undone \(parent)" }
        }
        return nil
    }

    private func endProblem(of root: TaskID, _ workflow: Workflow, _ status: TaskStatus, _ plan: WorkflowPlan)
        -> String?
    {
        let completed = workflow.steps.filter { courses[$0]?.end?.kind == "completed" }
        let joins = workflow.steps.compactMap { courses[$0]?.spec.join }
        let toleratesGroup = !joins.isEmpty && joins.allSatisfy { $0.patience != nil && $0.onFailure == .run }
        let isComplete = workflow.steps.allSatisfy {
            holds($0, in: workflow) || toleratesGroup && courses[$0]?.spec.group != nil
        }
        guard (status == .completed) == isComplete else {
            return "is \(status.name), with \(completed.count) completed steps of \(workflow.steps.count)"
        }
        if status == .failed, plan.pausesOnFailure { return "has failed, and was to pause" }
        if status == .cancelled, sent.workflows[courses[root]?.spec.startingTask ?? root]?.isCancelAsked != true {
            return "is cancelled, by nobody"
        }
        let undone = completed.filter { !isComplete && courses[$0]?.spec.workflow?.compensation != nil }
            .sorted { courses[$0]?.end?.position ?? 0 > courses[$1]?.end?.position ?? 0 }
        let occasions = plan.callbacks.map(\.occasion).filter { $0 == .always || ($0 == .success) == isComplete }
        let wanted: [WorkflowPart.Role] = undone.map { .compensation($0) } + occasions.map { .callback($0) }
        return workflow.followUps == wanted ? nil : "has made \(workflow.followUps), and not \(wanted)"
    }
}
