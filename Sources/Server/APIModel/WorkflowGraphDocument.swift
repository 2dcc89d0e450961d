public import ApusPrimitives
public import ApusService
import ApusTaskLedger

/// Answer of `GET /api/workflows/{id}/graph`: a workflow in so few boxes that one can draw it.
///
/// Tasks are taken layer by layer, parents first. `Limits.boxedTasks` or more of one type, whose parents are in the same boxes,
/// are one box. If that leaves more than `Limits.boxes`, neighbours in this order share one. So arrows only lead to later boxes.
public struct WorkflowGraphDocument: EncodedDocument {
    public struct Box: EncodedDocument {
        public struct Task: EncodedDocument {
            public var id: TaskID
            public var name: String
            public var status: String
        }

        public var index: Int
        public var name: String
        /// Nil: it has tasks of several types.
        public var taskType: String?
        /// Of its first task: `step`, `compensation` or `callback`.
        public var role: String
        /// The boxes that it waits for, ascending.
        public var after: [Int]
        public var steps: WorkflowDocument.Progress
        /// `Limits.tasksOfBox` at most: those that have failed first, those that have completed last.
        public var tasks: [Task]

        enum CodingKeys: String, CodingKey {
            case index, name
            case taskType = "task_type"
            case role, after, steps, tasks
        }
    }

    public var id: TaskID
    public var name: String?
    public var status: String
    public var steps: WorkflowDocument.Progress
    public var heldBy: WorkflowBlockerDocument?
    public var boxes: [Box]

    enum CodingKeys: String, CodingKey {
        case id, name, status, steps
        case heldBy = "held_by"
        case boxes
    }

    /// - Parameter hold: as its owner tells it. Of one that has failed, the document itself tells as much.
    public init(_ workflow: WorkflowDocument, blocker: WorkflowBlocker?) {
        id = workflow.id
        name = workflow.name
        status = workflow.status
        steps = workflow.progress
        heldBy = (blocker ?? workflow.failedStep).map(WorkflowBlockerDocument.init)
        boxes = GraphCondenser(workflow.tasks, workflow.groups ?? []).boxes
    }
}

/// The task that holds a workflow up.
public struct WorkflowBlockerDocument: EncodedDocument {
    public var task: TaskID
    public var name: String
    /// The name of a `WorkflowHold.Reason`.
    public var reason: String
    public var text: String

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
            text: WorkflowBlocker.text(step.status, after: failure))
    }
}

extension WorkflowDocument.Task {
    /// Which of a box's tasks people look for first: the least.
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

/// Puts tasks into boxes. It knows both by their places.
private struct GraphCondenser {
    private struct GroupingKey: Hashable {
        let role: String
        let type: String
        let after: Set<Int>
    }

    private let tasks: [WorkflowDocument.Task]
    /// Of each task; none outside of the workflow.
    private let parents: [[Int]]
    /// Each stands for all its steps, of which the tasks have a few.
    private let stepGroups: [WorkflowDocument.Group]

    init(_ tasks: [WorkflowDocument.Task], _ stepGroups: [WorkflowDocument.Group]) {
        let steps = tasks.indices.filter { tasks[$0].role == "step" }
        let taskIndices = Dictionary(steps.map { (tasks[$0].ref, $0) }, uniquingKeysWith: { first, _ in first })
        self.tasks = tasks
        self.stepGroups = stepGroups
        let members = Dictionary(grouping: steps) { tasks[$0].group }
        // All steps of a group have the same parents here, so that they lie in one layer.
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
            let shown = taskIndices.map { (tasks[$0].displayRank, $0) }.sorted(by: <).prefix(Limits.listedTasksPerBox)
            let containedGroups = stepGroups.filter { group in boxTasks.contains { $0.group == group.name } }
            let isGroup = containedGroups.count == 1 && boxTasks.allSatisfy { $0.group != nil }
            return WorkflowGraphDocument.Box(
                index: index,
                name: isGroup ? containedGroups[0].name : Self.boxName(for: boxTasks.map(\.ref), type: type),
                taskType: type, role: boxTasks[0].role, after: after.sorted(),
                steps: containedGroups.reduce(WorkflowDocument.Progress(of: boxTasks.filter { $0.group == nil })) {
                    $0 + $1.steps
                },
                tasks: shown.map { .init(id: tasks[$1].id, name: tasks[$1].ref, status: tasks[$1].status) })
        }
    }

    /// As many as there are, each after those that it waits for.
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
            for similarTasks in kinds.values.sorted(by: { $0[0] < $1[0] }) {
                let sharesBox = similarTasks.count >= Limits.minimumTasksPerBox || tasks[similarTasks[0]].group != nil
                for group in sharesBox ? [similarTasks] : similarTasks.map({ [$0] }) {
                    for task in group { groupOf[task] = groups.count }
                    groups.append(group)
                }
            }
        }
        return groups
    }

    /// Each has the tasks whose parents are all in earlier ones. Only a damaged document has cycles: they are the last layer.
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
            layer = next.sorted()
        }
        return layers + [tasks.indices.filter { unvisitedParents[$0] > 0 }]
    }

    /// `pages-0`, `pages-1` and so on are `pages`. Tasks whose names have no word in common are called by their type.
    private static func boxName(for refs: [String], type: String?) -> String {
        guard let first = refs.first, let last = refs.last, refs.count > 1 else { return refs.first ?? "" }
        guard let type else { return "\(first) ... \(last)" }
        var stem = first[...]
        for ref in refs { stem = stem.prefix(zip(stem, ref).prefix { $0 == $1 }.count) }
        func stemEndsMidWord(_ ref: String) -> Bool { ref.dropFirst(stem.count).first?.isLetter == true }
        while let end = stem.last, !end.isLetter || refs.contains(where: stemEndsMidWord) { stem = stem.dropLast() }
        return stem.isEmpty ? type : String(stem)
    }
}

extension Limits {
    /// Of the graph of one workflow.
    public static let graphBoxes = 200
    /// So many tasks of one kind are one box.
    public static let minimumTasksPerBox = 4
    /// Tasks that a box names.
    public static let listedTasksPerBox = 20
}
