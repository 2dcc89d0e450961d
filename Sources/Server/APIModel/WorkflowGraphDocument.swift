public import ApusPrimitives
public import ApusService
import ApusTaskLedger

/// The response body of `GET /api/workflows/{id}/graph`: a workflow's dependency graph, condensed so that it is small
/// enough to draw. Each node of the graph is called a box, and stands for one or more tasks.
///
/// Tasks are visited layer by layer, dependencies first. Tasks are similar if they have the same type and their
/// dependencies are in the same boxes. `Limits.minimumTasksPerBox` or more similar tasks are combined into one box. If
/// more than `Limits.graphBoxes` boxes remain, boxes that are adjacent in the visiting order are merged. Edges
/// therefore always point to later boxes.
public struct WorkflowGraphDocument: ResponseDocument {
    public struct Box: ResponseDocument {
        public struct Task: ResponseDocument {
            @Field("id") public var id: TaskID
            @Field("name") public var name: String
            @Field("status", schema: Schemas.status) public var status: String

            public init() {}

            init(_ task: WorkflowDocument.Task) {
                id = task.id
                name = task.ref
                status = task.status
            }
        }

        @Field("index") public var index: Int
        @Field("name") public var name: String
        @Field("task_type", "The task type. Null if this graph node (box) contains several task types.")
        public var taskType: String?
        /// The workflow role of the first task in this graph node: `step`, `compensation` or `callback`.
        @Field("role", schema: Schemas.workflowRole) public var role: String
        @Field("after", "Indexes of the entries of `boxes` that this one depends on.") public var after: [Int]
        @Field("steps") public var steps: WorkflowDocument.Progress
        @Field("tasks", "Up to \(Limits.listedTasksPerBox) tasks, failed ones first.") public var tasks: [Task]

        public init() {}
    }

    @Field("id") public var id: TaskID
    @Field("name") public var name: String?
    @Field("status", schema: Schemas.workflowStatus) public var status: String
    @Field("steps") public var steps: WorkflowDocument.Progress
    @Field("held_by", WorkflowBlockerDocument.summary) public var heldBy: WorkflowBlockerDocument?
    @Field(
        "boxes",
        "Up to \(Limits.graphBoxes) graph nodes. \(Limits.minimumTasksPerBox) or more tasks with the same type and dependencies are combined into one graph node (box)."
    )
    public var boxes: [Box]

    public init() {}

    /// Creates the graph of a workflow.
    ///
    /// - Parameter blocker: The task that blocks the workflow, as reported by the workflow's owner. If nil, a failed
    ///   step of `workflow` is shown instead, if there is one.
    public init(_ workflow: WorkflowDocument, blocker: WorkflowBlocker?) {
        id = workflow.id
        name = workflow.name
        status = workflow.status
        steps = workflow.progress
        heldBy = (blocker ?? workflow.failedStep).map(WorkflowBlockerDocument.init)
        boxes = GraphCondenser(workflow.tasks, workflow.groups ?? []).boxes
    }
}

/// The task that blocks a workflow, or caused the workflow to fail.
public struct WorkflowBlockerDocument: ResponseDocument {
    /// The OpenAPI description of the JSON field `held_by`, which names the task that blocks a workflow.
    static let summary =
        "The task that blocks the workflow or caused it to fail. If "
        + "several reasons apply, the one listed first among the allowed values is reported."

    @Field("task") public var task: TaskID
    @Field("name") public var name: String
    /// Why the task blocks the workflow, as the name of a `WorkflowBlocker.Reason` case.
    @Field("reason", schema: Schemas.stringEnum(WorkflowBlocker.Reason.allCases.map { "\($0)" }))
    public var reason: String
    @Field("text") public var text: String

    public init() {}

    init(_ blocker: WorkflowBlocker) {
        task = blocker.task
        name = blocker.name
        reason = "\(blocker.reason)"
        text = blocker.text
    }
}

extension WorkflowDocument.Progress {
    init(_ steps: StepCounts) {
        self.init(
            total: steps.total, completed: steps.completed, failed: steps.failed, cancelled: steps.cancelled,
            running: steps.running, waiting: steps.waiting)
    }

    fileprivate static func + (a: Self, b: Self) -> Self {
        Self(
            total: a.total + b.total, completed: a.completed + b.completed, failed: a.failed + b.failed,
            cancelled: a.cancelled + b.cancelled, running: a.running + b.running, waiting: a.waiting + b.waiting)
    }

    init(of tasks: [WorkflowDocument.Task]) {
        var steps = StepCounts()
        for task in tasks { steps.addStep(withStatus: TaskStatus(name: task.status[...]) ?? .pending) }
        self.init(steps)
    }
}

extension WorkflowDocument {
    fileprivate var failedStep: WorkflowBlocker? {
        let steps = status == "failed" || status == "paused" ? tasks.filter { $0.role == "step" } : []
        guard let step = steps.first(where: { $0.ref == failedBy }) ?? steps.first(where: { $0.displayRank == 0 })
        else {
            return nil
        }
        let failure = step.error.map { TaskFailure(type: $0.type, message: $0.message, isRetryable: false) }
        return WorkflowBlocker(
            .failed, task: step.id, name: step.ref, taskType: step.taskType, queue: "",
            text: WorkflowBlocker.formatState(step.status, lastFailure: failure))
    }
}

extension WorkflowDocument.Task {
    /// The task's sort key within a graph node. Tasks that most need attention have the lowest rank and are listed
    /// first.
    fileprivate var displayRank: Int {
        switch status {
        case "failed", "expired": 0
        case "completed": 5
        case "cancelled": 4
        case _ where error != nil: 1
        case "processing": 2
        default: 3
        }
    }
}

/// Combines a workflow's tasks into the boxes of its graph. Tasks and boxes are identified by their indices.
private struct GraphCondenser {
    private struct GroupingKey: Hashable {
        let role: String
        let type: String
        let after: Set<Int>
    }

    private let tasks: [WorkflowDocument.Task]
    /// The indices of each task's dependencies, excluding dependencies outside the workflow.
    private let parents: [[Int]]
    /// The workflow's named groups of steps. Each group's counts cover all its steps, although `tasks` contains only a
    /// sample.
    private let stepGroups: [WorkflowDocument.Group]

    init(_ tasks: [WorkflowDocument.Task], _ stepGroups: [WorkflowDocument.Group]) {
        let steps = tasks.indices.filter { tasks[$0].role == "step" }
        let taskIndices = Dictionary(steps.map { (tasks[$0].ref, $0) }, uniquingKeysWith: { first, _ in first })
        self.tasks = tasks
        self.stepGroups = stepGroups
        let members = Dictionary(grouping: steps) { tasks[$0].group }
        // Give all steps of a group the same dependencies, so that they end up in the same layer of the graph.
        parents = tasks.map { task in
            let similarTasks = task.group.flatMap { members[$0] }?.map { tasks[$0] } ?? [task]
            let named = similarTasks.flatMap(\.dependsOn).compactMap { taskIndices[$0] }
            let others = named.filter { task.group == nil || tasks[$0].group != task.group }
            return Array(Set(others + (task.afterGroup.flatMap { members[$0] } ?? [])))
        }
    }

    var boxes: [WorkflowGraphDocument.Box] {
        let taskGroups = groups
        let count = min(taskGroups.count, Limits.graphBoxes)
        var members = [[Int]](repeating: [], count: count)
        var boxOf = [Int](repeating: 0, count: tasks.count)
        for (position, group) in taskGroups.enumerated() {
            let index = position * count / taskGroups.count
            members[index] += group
            for task in group { boxOf[task] = index }
        }
        return members.enumerated().map { index, taskIndices in
            let boxTasks = taskIndices.map { tasks[$0] }
            let type = boxTasks.allSatisfy { $0.taskType == boxTasks[0].taskType } ? boxTasks[0].taskType : nil
            let after = Set(taskIndices.lazy.flatMap { parents[$0] }.map { boxOf[$0] }.filter { $0 < index })
            let shown = taskIndices.map { (tasks[$0].displayRank, $0) }.indexSorted(by: <).prefix(
                Limits.listedTasksPerBox)
            let containedGroups = stepGroups.filter { group in boxTasks.contains { $0.group == group.name } }
            let isGroup = containedGroups.count == 1 && boxTasks.allSatisfy { $0.group != nil }
            var box = WorkflowGraphDocument.Box()
            box.index = index
            box.name =
                isGroup
                ? containedGroups[0].name : Self.commonDisplayName(forStepNames: boxTasks.map(\.ref), taskType: type)
            box.taskType = type
            box.role = boxTasks[0].role
            box.after = after.indexSorted()
            let ungroupedSteps = WorkflowDocument.Progress(of: boxTasks.filter { $0.group == nil })
            box.steps = containedGroups.reduce(ungroupedSteps) { $0 + $1.steps }
            box.tasks = shown.map { .init(tasks[$1]) }
            return box
        }
    }

    /// The indices of the tasks that are drawn together as one graph node (box), in dependency order.
    /// `Limits.graphBoxes` is not applied yet.
    private var groups: [[Int]] {
        var groups: [[Int]] = []
        var groupOf = [Int](repeating: 0, count: tasks.count)
        for layer in layers {
            let kinds = Dictionary(grouping: layer) { task in
                tasks[task].group.map { GroupingKey(role: "group", type: $0, after: []) }
                    ?? GroupingKey(
                        role: tasks[task].role, type: tasks[task].taskType,
                        after: Set(parents[task].map { groupOf[$0] }))
            }
            for similarTasks in kinds.values.indexSorted(by: { $0[0] < $1[0] }) {
                let sharesBox = similarTasks.count >= Limits.minimumTasksPerBox || tasks[similarTasks[0]].group != nil
                for group in sharesBox ? [similarTasks] : similarTasks.map({ [$0] }) {
                    for task in group { groupOf[task] = groups.count }
                    groups.append(group)
                }
            }
        }
        return groups
    }

    /// The tasks in topological layers: all dependencies of a task are in earlier layers. Tasks in a cycle, which only
    /// a corrupt document has, form the last layer.
    private var layers: [[Int]] {
        var children = [[Int]](repeating: [], count: tasks.count)
        for task in tasks.indices { for parent in parents[task] { children[parent].append(task) } }
        var unvisitedParents = parents.map(\.count)
        var layers: [[Int]] = []
        var layer = tasks.indices.filter { unvisitedParents[$0] == 0 }
        while !layer.isEmpty {
            layers.append(layer)
            var next: [Int] = []
            for child in layer.flatMap({ children[$0] }) {
                unvisitedParents[child] -= 1
                if unvisitedParents[child] == 0 { next.append(child) }
            }
            layer = next.indexSorted()
        }
        return layers + [tasks.indices.filter { unvisitedParents[$0] > 0 }]
    }

    /// Returns one display name for several steps: the common prefix of their names, such as `pages` for `pages-0` and
    /// `pages-1`. Returns `taskType` if the names share no whole word. If `taskType` is nil, returns the first and last
    /// name as `first ... last`.
    private static func commonDisplayName(forStepNames stepNames: [String], taskType: String?) -> String {
        guard let first = stepNames.first, let last = stepNames.last, stepNames.count > 1 else {
            return stepNames.first ?? ""
        }
        guard let taskType else { return "\(first) ... \(last)" }
        var commonPrefix = first[...]
        for stepName in stepNames {
            commonPrefix = commonPrefix.prefix(zip(commonPrefix, stepName).prefix { $0 == $1 }.count)
        }
        func prefixEndsMidWord(in stepName: String) -> Bool {
            stepName.dropFirst(commonPrefix.count).first?.isLetter == true
        }
        while let end = commonPrefix.last, !end.isLetter || stepNames.contains(where: prefixEndsMidWord) {
            commonPrefix = commonPrefix.dropLast()
        }
        return commonPrefix.isEmpty ? taskType : String(commonPrefix)
    }
}

extension Limits {
    /// The maximum number of nodes (boxes) in a workflow's graph.
    public static let graphBoxes = 200
    /// The minimum number of similar tasks that are combined into one node (box) of a workflow's graph.
    public static let minimumTasksPerBox = 4
    /// The maximum number of tasks listed in one node (box) of a workflow's graph.
    public static let listedTasksPerBox = 20
}
