import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskLedger

/// Builds the dependency graph of the parsed steps: resolves refs to step indices, and rejects cycles.
extension WorkflowParser {
    mutating func buildDraft(existingStepIDs: [String: TaskID]) -> WorkflowDraft {
        if hasTaskList, hasChain { reportError(atJSONPointer: "/chain", detail: "cannot be combined with \"tasks\"") }
        if tasks.isEmpty, errors.isEmpty, !isLast {
            reportError(atJSONPointer: hasChain ? "/chain" : "/tasks", detail: "must have at least one task")
        }
        if var last = gatherStep {
            let needed = Set(tasks.flatMap(\.dependsOn))
            let leafRefs = tasks.map(\.ref).filter { !needed.contains($0) }
            if last.dependsOn.isEmpty, last.afterGroup == nil {
                if leafRefs.count > Limits.dependencies {
                    moveLeafStepsIntoGroup(Set(leafRefs), awaitedBy: &last)
                } else {
                    last.dependsOn = leafRefs
                }
            }
            if last.gather == nil, !last.dependsOn.isEmpty { last.gather = .all }
            tasks.append(last)
            if tasks.count > Limits.workflowTasks {
                reportError(
                    atJSONPointer: "/gather",
                    detail:
                        "exceeds the limit of \(Limits.workflowTasks) tasks per workflow, which includes the gather task"
                )
            }
        }
        if hasMore {
            let gate = TaskSpec(type: TaskSpec.waitType, expiry: Limits.lastPartTimeoutMilliseconds)
            tasks.append(UnresolvedStep(ref: TaskSpec.gateRef, spec: gate, pointer: "/more"))
            if tasks.count > Limits.workflowTasks {
                reportError(
                    atJSONPointer: "/more",
                    detail: "limits the first part of a workflow to \(Limits.workflowTasks - 1) tasks")
            }
        }
        validateStepGroups()
        var stepIndices: [String: Int] = [:]
        tasks.removeAll { existingStepIDs[$0.ref] != nil }
        for error in tasks.flatMap(\.errors) { reportError(atJSONPointer: error.pointer, detail: error.detail) }
        for (stepIndex, task) in tasks.enumerated() where !task.ref.isEmpty {
            if stepIndices[task.ref] != nil {
                reportError(
                    atJSONPointer: task.pointer + "/ref",
                    detail: "must be unique, but another step also has the ref \(quoted(task.ref))")
            }
            stepIndices[task.ref] = stepIndices[task.ref] ?? stepIndex
        }
        var steps: [WorkflowDraft.Step] = []
        for task in tasks {
            steps.append(buildStep(from: task, stepIndicesByRef: stepIndices, existingStepIDs: existingStepIDs))
        }
        if errors.isEmpty, let cycle = findCycle(in: steps) {
            let path = cycle.map { steps[$0].ref }.joined(separator: " -> ")
            reportError(
                atJSONPointer: tasks[cycle[0]].pointer + "/depends_on", detail: "creates a dependency cycle: \(path)")
        }
        return WorkflowDraft(name: name, plan: plan, steps: steps, callbackURL: callbackURL)
    }

    /// Puts the leaf steps (those that no step depends on) into one group, and makes the `gather` step wait for that
    /// group. Used when there are too many leaf steps to list as dependencies.
    private mutating func moveLeafStepsIntoGroup(_ leafRefs: Set<String>, awaitedBy gather: inout UnresolvedStep) {
        let stepIndices = tasks.indices.filter { leafRefs.contains(tasks[$0].ref) }
        let arePlain = stepIndices.allSatisfy { stepIndex in
            tasks[stepIndex].compensation == nil && tasks[stepIndex].group == nil && tasks[stepIndex].afterGroup == nil
        }
        var needsAll = true
        if case .some(.some) = gather.gather { needsAll = false }
        guard arePlain, needsAll else {
            return reportError(
                atJSONPointer: "/gather",
                detail: "would wait for \(leafRefs.count) steps; more than \(Limits.dependencies) are allowed "
                    + "only if all must complete and none uses \"compensate\", \"group\" or \"after_group\"")
        }
        for stepIndex in stepIndices { tasks[stepIndex].group = gather.ref }
        gather.afterGroup = gather.ref
        gather.gather = nil
    }

    private mutating func validateStepGroups() {
        let groups = Set(tasks.compactMap(\.group))
        if groups.count > Limits.workflowGroups {
            reportError(atJSONPointer: "/tasks", detail: WorkflowDraft.sizeLimitMessage)
        }
        for task in tasks {
            if task.group != nil, task.compensation != nil {
                reportError(
                    atJSONPointer: task.pointer + "/compensate",
                    detail: "is not allowed on a step in a group; set it on the step that waits for the group")
            }
            guard let awaited = task.afterGroup else {
                if task.groupTimeoutMilliseconds != nil {
                    reportError(atJSONPointer: task.pointer + "/wait_at_most", detail: "requires \"after_group\"")
                }
                continue
            }
            if task.group != nil {
                reportError(atJSONPointer: task.pointer + "/group", detail: "cannot be combined with \"after_group\"")
            }
            if task.spec?.kind.isCompletedExternally == true {
                reportError(
                    atJSONPointer: task.pointer + "/after_group",
                    detail:
                        "is not allowed for a task of type \(TaskSpec.waitType); add a step between the group and this task"
                )
            }
            // Report an error if the step waits for a group that has no steps and can never get any. A group can still
            // get steps from a later request that extends the workflow, or from a dependency of this step that adds
            // steps when it runs.
            if !groups.contains(awaited), !isExtension, !hasMore, task.dependsOn.isEmpty {
                let nearest = nearestName(to: awaited, among: groups.indexSorted()).map { "; did you mean \"\($0)\"?" }
                reportError(
                    atJSONPointer: task.pointer + "/after_group",
                    detail: "refers to the group \(quoted(awaited)), which has no steps" + (nearest ?? ""))
            }
        }
    }

    private mutating func buildStep(
        from task: UnresolvedStep, stepIndicesByRef stepIndices: [String: Int], existingStepIDs: [String: TaskID]
    ) -> WorkflowDraft.Step {
        var spec = task.spec ?? TaskSpec(type: "")
        var parents: [Int] = []
        for (position, name) in task.dependsOn.enumerated() where !name.isEmpty {
            if let stepIndex = stepIndices[name] {
                parents.append(stepIndex)
            } else if let id = existingStepIDs[name] ?? TaskID(name) {
                // Check for duplicates by task ID, because `depends_on` can name one task in different ways: by its ref
                // (step name), or by its ID in upper or lower case.
                if spec.dependencies.parents.contains(id) {
                    reportError(
                        atJSONPointer: "\(task.pointer)/depends_on/\(position)",
                        detail: "must not appear more than once")
                }
                spec.dependencies.parents.append(id)
            } else {
                reportError(
                    atJSONPointer: "\(task.pointer)/depends_on/\(position)",
                    detail: "refers to \(quoted(name)), which is not a step of this workflow"
                        + (nearestName(to: name, among: stepIndices.keys.indexSorted()).map {
                            "; did you mean \"\($0)\"?"
                        }
                            ?? "")
                )
            }
        }
        for signal in task.signals { spec.addDependency(onSignal: signal) }
        if let group = task.group { spec.group = group }
        if let group = task.afterGroup {
            let policy = task.policy ?? (task.groupTimeoutMilliseconds == nil ? .cancel : .run)
            spec.join = TaskSpec.Join(
                group: group, onFailure: policy, timeoutMilliseconds: task.groupTimeoutMilliseconds)
        }
        if !task.dependsOn.isEmpty {
            // By default, a step whose dependency fails is cancelled, because the step itself has not failed.
            spec.dependencies.onFailure = task.policy ?? .cancel
            if case .some(let count)? = task.gather {
                if count > task.dependsOn.count {
                    reportError(
                        atJSONPointer: task.pointer + "/gather",
                        detail: "must not exceed the number of dependencies (\(task.dependsOn.count)), got \(count)")
                }
                spec.dependencies.needed = UInt16(count)
                spec.dependencies.onFailure = task.policy ?? .fail
            }
        } else if task.gather != nil || task.policy != nil && task.afterGroup == nil {
            reportError(
                atJSONPointer: task.pointer + (task.gather != nil ? "/gather" : "/on_dependency_failure"),
                detail: "requires at least one task in \"depends_on\"")
        }
        // The dependencies of a chain's steps and of the gather step are known only now.
        let context = KeyContext(
            source: .step, hasDependencies: !task.dependsOn.isEmpty || task.afterGroup != nil,
            hasCompensation: task.compensation != nil)
        if let conflict = context.conflict(withClaimOf: spec) {
            reportError(atJSONPointer: task.pointer + conflict.pointer, detail: conflict.detail)
        }
        return WorkflowDraft.Step(ref: task.ref, spec: spec, parents: parents, compensation: task.compensation)
    }

    /// Returns the step indices of a dependency cycle, with the first index repeated at the end. Nil if the graph is
    /// acyclic.
    private func findCycle(in steps: [WorkflowDraft.Step]) -> [Int]? {
        var steps = steps
        let groups = Dictionary(grouping: steps.indices) { steps[$0].spec.group }
        for stepIndex in steps.indices {
            if let group = steps[stepIndex].spec.join?.group { steps[stepIndex].parents += groups[group] ?? [] }
        }
        var waiting = steps.map { Set($0.parents).count }
        var children: [[Int]] = Array(repeating: [], count: steps.count)
        for (stepIndex, step) in steps.enumerated() {
            for parent in Set(step.parents) { children[parent].append(stepIndex) }
        }
        var ready = waiting.indices.filter { waiting[$0] == 0 }
        while let stepIndex = ready.popLast() {
            for child in children[stepIndex] {
                waiting[child] -= 1
                if waiting[child] == 0 { ready.append(child) }
            }
        }
        // Every unvisited step has an unvisited parent, so following those parents leads into a cycle.
        guard var stepIndex = waiting.firstIndex(where: { $0 > 0 }) else { return nil }
        var path: [Int] = []
        while !path.contains(stepIndex) {
            path.append(stepIndex)
            guard let parent = steps[stepIndex].parents.first(where: { waiting[$0] > 0 }) else { return nil }
            stepIndex = parent
        }
        let cycle = path[(path.firstIndex(of: stepIndex) ?? 0)...] + [stepIndex]
        return cycle.reversed()
    }
}

extension Limits {
    /// The time within which the last part of a workflow that is submitted in several parts must arrive (one day).
    fileprivate static let lastPartTimeoutMilliseconds: UInt64 = 86_400_000
}
