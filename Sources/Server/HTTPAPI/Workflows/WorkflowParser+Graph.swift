import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskLedger

/// Makes a graph of the tasks that were read: their names become places, and cycles are refused.
extension WorkflowParser {
    mutating func draft(_ known: [String: TaskID]) -> WorkflowDraft {
        if hasList, hasChain { report("/chain", "cannot be combined with \"tasks\"") }
        if tasks.isEmpty, errors.isEmpty, !isLast {
            report(hasChain ? "/chain" : "/tasks", "must have at least one task")
        }
        if var last = gathered {
            let needed = Set(tasks.flatMap(\.needs))
            let leaves = tasks.map(\.ref).filter { !needed.contains($0) }
            if last.needs.isEmpty, last.afterGroup == nil {
                if leaves.count > Limits.dependencies { group(Set(leaves), for: &last) } else { last.needs = leaves }
            }
            if last.gather == nil, !last.needs.isEmpty { last.gather = .all }
            tasks.append(last)
            if tasks.count > Limits.workflowTasks {
                report(
                    "/gather",
                    "exceeds the limit of \(Limits.workflowTasks) tasks per workflow, which includes the gather task")
            }
        }
        if hasMore {
            let gate = TaskSpec(type: TaskSpec.waitType, expiry: Limits.partsPatience)
            tasks.append(Raw(ref: TaskSpec.gateRef, spec: gate, pointer: "/more"))
            if tasks.count > Limits.workflowTasks {
                report("/more", "limits the first part of a workflow to \(Limits.workflowTasks - 1) tasks")
            }
        }
        checkGroups()
        var places: [String: Int] = [:]
        tasks.removeAll { known[$0.ref] != nil }
        for (place, task) in tasks.enumerated() where !task.ref.isEmpty {
            if places[task.ref] != nil {
                report(task.pointer + "/ref", "must be unique, but another step also has the ref \(quoted(task.ref))")
            }
            places[task.ref] = places[task.ref] ?? place
        }
        var steps: [WorkflowDraft.Step] = []
        for task in tasks { steps.append(step(task, places, known)) }
        if errors.isEmpty, let cycle = cycle(in: steps) {
            let path = cycle.map { steps[$0].ref }.joined(separator: " -> ")
            report(tasks[cycle[0]].pointer + "/depends_on", "creates a dependency cycle: \(path)")
        }
        return WorkflowDraft(name: name, plan: plan, steps: steps, callbackURL: callbackURL)
    }

    /// The last tasks are too many to be named: they become a group, for which `gather` waits.
    private mutating func group(_ leaves: Set<String>, for gather: inout Raw) {
        let places = tasks.indices.filter { leaves.contains(tasks[$0].ref) }
        let arePlain = places.allSatisfy { place in
            tasks[place].compensation == nil && tasks[place].group == nil && tasks[place].afterGroup == nil
        }
        var isOfAll = true
        if case .some(.some) = gather.gather { isOfAll = false }
        guard arePlain, isOfAll else {
            return report(
                "/gather",
                "would wait for \(leaves.count) steps; more than \(Limits.dependencies) are allowed "
                    + "only if all must complete and none uses \"compensate\", \"group\" or \"after_group\"")
        }
        for place in places { tasks[place].group = gather.ref }
        gather.afterGroup = gather.ref
        gather.gather = nil
    }

    private mutating func checkGroups() {
        let groups = Set(tasks.compactMap(\.group))
        if groups.count > Limits.workflowGroups { report("/tasks", WorkflowDraft.sizeRule) }
        for task in tasks {
            if task.group != nil, task.compensation != nil {
                report(
                    task.pointer + "/compensate",
                    "is not allowed on a step in a group; set it on the step that waits for the group")
            }
            guard let awaited = task.afterGroup else {
                if task.patience != nil { report(task.pointer + "/wait_at_most", "requires \"after_group\"") }
                continue
            }
            if task.group != nil { report(task.pointer + "/group", "cannot be combined with \"after_group\"") }
            if task.spec?.isWait == true {
                report(
                    task.pointer + "/after_group",
                    "is not allowed for a task of type \(TaskSpec.waitType); add a step between the group and this task"
                )
            }
            // Its steps may come later: by a part, or by a step that it depends on.
            if !groups.contains(awaited), !isExtension, !hasMore, task.needs.isEmpty {
                let nearest = nearestName(to: awaited, among: groups.sorted()).map { "; did you mean \"\($0)\"?" }
                report(
                    task.pointer + "/after_group",
                    "refers to the group \(quoted(awaited)), which has no steps" + (nearest ?? ""))
            }
        }
    }

    private mutating func step(
        _ task: Raw, _ places: [String: Int], _ known: [String: TaskID]
    ) -> WorkflowDraft.Step {
        var spec = task.spec ?? TaskSpec(type: "")
        var parents: [Int] = []
        for (position, name) in task.needs.enumerated() where !name.isEmpty {
            if let place = places[name] {
                parents.append(place)
            } else if let id = known[name] ?? TaskID(name) {
                // Two names may be one task: its ref and its id, or the id in capitals.
                if spec.dependencies.parents.contains(id) {
                    report("\(task.pointer)/depends_on/\(position)", "must not appear more than once")
                }
                spec.dependencies.parents.append(id)
            } else {
                report(
                    "\(task.pointer)/depends_on/\(position)",
                    "refers to \(quoted(name)), which is not a step of this workflow"
                        + (nearestName(to: name, among: places.keys.sorted()).map { "; did you mean \"\($0)\"?" } ?? "")
                )
            }
        }
        for signal in task.signals { spec.depend(onSignal: signal) }
        if let group = task.group { spec.group = group }
        if let group = task.afterGroup {
            let policy = task.policy ?? (task.patience == nil ? .cancel : .run)
            spec.join = TaskSpec.Join(group: group, onFailure: policy, patience: task.patience)
        }
        if !task.needs.isEmpty {
            // What a step waits for has failed: unless its client wants otherwise it is not run, which is no failure of its
            // own.
            spec.dependencies.onFailure = task.policy ?? .cancel
            if case .some(let count)? = task.gather {
                if count > task.needs.count {
                    report(
                        task.pointer + "/gather",
                        "must not exceed the number of dependencies (\(task.needs.count)), got \(count)")
                }
                spec.dependencies.needed = UInt16(count)
                spec.dependencies.onFailure = task.policy ?? .fail
            }
        } else if task.gather != nil || task.policy != nil && task.afterGroup == nil {
            report(
                task.pointer + (task.gather != nil ? "/gather" : "/on_dependency_failure"),
                "requires at least one task in \"depends_on\"")
        }
        return WorkflowDraft.Step(ref: task.ref, spec: spec, parents: parents, compensation: task.compensation)
    }

    /// The places of a cycle, its first one last as well; nil: there is none.
    private func cycle(in steps: [WorkflowDraft.Step]) -> [Int]? {
        var steps = steps
        let groups = Dictionary(grouping: steps.indices) { steps[$0].spec.group }
        for place in steps.indices {
            if let group = steps[place].spec.join?.group { steps[place].parents += groups[group] ?? [] }
        }
        var waiting = steps.map { Set($0.parents).count }
        var children: [[Int]] = Array(repeating: [], count: steps.count)
        for (place, step) in steps.enumerated() { for parent in Set(step.parents) { children[parent].append(place) } }
        var ready = waiting.indices.filter { waiting[$0] == 0 }
        while let place = ready.popLast() {
            for child in children[place] {
                waiting[child] -= 1
                if waiting[child] == 0 { ready.append(child) }
            }
        }
        // A step that still waits has a parent that does: going back ends in a cycle.
        guard var place = waiting.firstIndex(where: { $0 > 0 }) else { return nil }
        var path: [Int] = []
        while !path.contains(place) {
            path.append(place)
            guard let parent = steps[place].parents.first(where: { waiting[$0] > 0 }) else { return nil }
            place = parent
        }
        let cycle = path[(path.firstIndex(of: place) ?? 0)...] + [place]
        return cycle.reversed()
    }
}

extension Limits {
    /// Milliseconds within which the last part of a workflow has to come: a day.
    fileprivate static let partsPatience: UInt64 = 86_400_000
}
