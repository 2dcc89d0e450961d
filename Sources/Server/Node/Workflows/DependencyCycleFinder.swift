import ApusPrimitives
import ApusService
import ApusTaskLedger

/// Finds out whether new steps would wait for themselves through tasks outside their workflow.
///
/// The workflow's owner refuses a cycle among the workflow's own steps, atomically with adding them, but it cannot see
/// the tasks of other nodes. This search looks those up. It ends without a finding after `Limits.cycleSearchLookups`.
struct DependencyCycleFinder {
    private enum Vertex: Hashable {
        case newStep(Int)
        case task(TaskID)
        /// A group of the workflow that is being extended.
        case group(String)
    }

    private let node: NodeContext
    private let workflow: TaskID
    private let steps: [WorkflowDraft.Step]
    private var tasks: [TaskID: TaskSnapshot] = [:]  // Bound: the steps of `cycleSearchLookups` workflows.
    private var remainingLookups = Limits.cycleSearchLookups

    init(adding draft: WorkflowDraft, to workflow: TaskID, at node: NodeContext) {
        (self.node, self.workflow, steps) = (node, workflow, draft.steps)
    }

    /// Searches depth first, from each new step that depends on an existing task.
    mutating func findsCycle() async -> Bool {
        let roots = steps.indices.filter { !Self.dependencies(of: steps[$0].spec).isEmpty }
        guard !roots.isEmpty else { return false }
        _ = await loadSteps(of: workflow)
        var stack = roots.map { (vertex: Vertex.newStep($0), isLeaving: false) }
        var (path, finished) = (Set<Vertex>(), Set<Vertex>())
        while let (vertex, isLeaving) = stack.popLast() {
            if isLeaving {
                path.remove(vertex)
                finished.insert(vertex)
            } else if !finished.contains(vertex) {
                guard vertex != .task(workflow), path.insert(vertex).inserted else { return true }
                stack += [(vertex, true)] + (await awaited(by: vertex)).map { ($0, false) }
            }
        }
        return false
    }

    private static func dependencies(of spec: TaskSpec) -> [Vertex] {
        (spec.dependencies.parents + spec.nestedDependencies).map(Vertex.task)
    }

    private mutating func awaited(by vertex: Vertex) async -> [Vertex] {
        switch vertex {
        case .newStep(let index):
            let step = steps[index]
            return step.parents.map(Vertex.newStep) + Self.dependencies(of: step.spec)
                + (step.spec.join?.group.map { [.group($0)] } ?? [])
        case .group(let name): return steps.indices.filter { steps[$0].spec.group == name }.map(Vertex.newStep)
        case .task(let id):
            guard let task = await lookUp(id), !task.status.isFinal else { return [] }
            if task.spec.kind == .workflow {
                return await loadSteps(of: id).map(Vertex.task) + Self.dependencies(of: task.spec)
            }
            guard task.status == .blocked else { return task.spec.nestedDependencies.map(Vertex.task) }
            if let other = task.mergedInto { return [.task(other)] }
            let group = task.spec.workflow?.workflow == workflow ? task.spec.join?.group : nil
            let others = task.awaited.filter(\.isOpen).map(\.id) + (await groupedSteps(awaitedBy: task))
            return Self.dependencies(of: task.spec) + others.map(Vertex.task) + (group.map { [.group($0)] } ?? [])
        }
    }

    private mutating func lookUp(_ id: TaskID) async -> TaskSnapshot? {
        if let known = tasks[id] { return known }
        guard remainingLookups > 0 else { return nil }
        remainingLookups -= 1
        guard case .found(let task) = await node.taskFinder.findTask(id, wait: .zero) else { return nil }
        return task
    }

    /// Returns the unfinished steps in the first page of the group that a step waits for.
    private func groupedSteps(awaitedBy step: TaskSnapshot) async -> [TaskID] {
        guard step.spec.join?.group != nil, remainingLookups > 0 else { return [] }
        // Dropped: the lookup error. An unreachable workflow is no evidence of a cycle.
        let page = try? await node.workflowService.parents(of: step.id, after: nil)
        return page?.parents.filter { $0.outcome == nil }.map(\.id) ?? []
    }

    private mutating func loadSteps(of id: TaskID) async -> [TaskID] {
        // Dropped: the lookup error. An unreachable workflow is no evidence of a cycle.
        let found = (try? await node.workflowService.workflow(id))?.tasks ?? []
        for step in found { tasks[step.id] = step }
        return found.map(\.id)
    }
}

extension Limits {
    /// The maximum number of tasks that are looked up to find a dependency cycle outside a workflow.
    static let cycleSearchLookups = 100
}
