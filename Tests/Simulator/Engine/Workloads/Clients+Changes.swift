import ApusPrimitives
import ApusService
import ApusTaskLedger

/// What clients want of tasks that were submitted before: other priorities and times, new runs, and to be told why.
extension Clients {
    func performTaskOperation(_ operation: Operation) {
        guard isReachable(operation.node), !submissions.ids.isEmpty else { return }
        var draw = SeededGenerator(seed: operation.salt)
        switch operation.kind {
        case .change:
            // What came last may still wait.
            let id = pickRecentTask(submissions.ids, newest: 20, &draw)
            let priority = draw.chance(70) ? Priority(Int.random(in: 1...10, using: &draw)) : nil
            let delay: UInt64? =
                draw.chance(30) ? 0 : draw.chance(70) ? UInt64(draw.logUniform(10...10_000)) : nil
            requestChange(.change(priority: priority ?? (delay == nil ? .high : nil), delay: delay), id, operation.node)
        case .retry:
            guard let id = pickDeadLetter(&draw) else { return }
            requestChange(.retry, id, operation.node)
        case .purge:
            guard let id = pickDeadLetter(&draw) else { return }
            requestChange(.purge, id, operation.node)
        case .bulkChange: changeDeadLetters(operation)
        case .bulkCancel: startBulkCancel(operation)
        default: requestDiagnosis(of: pickRecentTask(submissions.ids, newest: 100, &draw), at: operation.node)
        }
    }

    private func pickRecentTask(_ ids: [TaskID], newest count: Int, _ draw: inout SeededGenerator) -> TaskID {
        ids[ids.count - 1 - Int.random(in: 0..<min(count, ids.count), using: &draw)]
    }

    /// One that was told to have ended without success. What takes nodes down is not asked for again.
    private func pickDeadLetter(_ draw: inout SeededGenerator) -> TaskID? {
        guard !submissions.deadLetters.isEmpty else { return nil }
        let id = pickRecentTask(submissions.deadLetters, newest: 50, &draw)
        return submissions[id]?.task.style == .poison ? nil : id
    }

    private func requestChange(_ change: TaskChange, _ id: TaskID, _ node: Int) {
        counters.taskChanges += 1
        submissions.recordChangeRequest(change, for: id, at: world.now)
        let requestedAt = world.now
        call("a wish for \(id)", at: node) {
            await $0.result { try await $0.applyChange(change, to: id) }
        } _: { [self] response in
            guard let response else { return }
            if case .success(.applied) = response { counters.taskChangesDone += 1 }
            report(.change(change, id, response, by: node, requestedAt: requestedAt))
        }
    }

    /// Not those that are called poison. Of one queue, if there are several: what happens to others is nobody's wish.
    private func changeDeadLetters(_ operation: Operation) {
        var draw = SeededGenerator(seed: operation.salt)
        let node = operation.node
        let queue: String? =
            plan.options["queues"] > 1 && draw.chance(70)
            ? PlannedTask.queueName(Int.random(in: 0..<plan.options["queues"], using: &draw)) : nil
        let bulkChange = DeadLetterChange(isPurge: draw.chance(40), queue: queue, error: "scripted")
        counters.taskChanges += 1
        submissions.recordBulkChangeRequest(bulkChange, at: world.now)
        let requestedAt = world.now
        call("a sweep", at: node) {
            await $0.changeDeadLetters(bulkChange)
        } _: { [self] response in
            guard let response else { return }
            if response.changed > 0 { counters.taskChangesDone += 1 }
            report(.bulkChange(bulkChange, response, by: node, requestedAt: requestedAt))
        }
    }

    private func startBulkCancel(_ operation: Operation) {
        var draw = SeededGenerator(seed: operation.salt)
        let customer = String(Int.random(in: 0..<PlannedTask.customers, using: &draw))
        var query = TaskQuery()
        query.labels = [TaskSpec.Label(key: PlannedTask.customerKey, value: customer)]
        query.scanLimit = draw.chance(50) ? Int.random(in: 1...50, using: &draw) : nil
        cancelCustomerTasks(customer, query, at: operation.node)
    }

    /// Goes on until all were looked at.
    private func cancelCustomerTasks(_ customer: String, _ query: TaskQuery, at node: Int) {
        guard isReachable(node) else { return }
        counters.taskChanges += 1
        submissions.recordCancelRequest(allOf: customer, at: world.now)
        let requestedAt = world.now
        call("a recall", at: node) {
            await $0.cancelAll(query, isDryRun: false)
        } _: { [self] response in
            guard let response else { return }
            if response.cancelled + response.requested > 0 { counters.taskChangesDone += 1 }
            guard let next = response.next else {
                // Of several requests, the last one tells of the oldest tasks only.
                if query.before == nil { report(.bulkCancel(customer, response, by: node, requestedAt: requestedAt)) }
                return
            }
            var rest = query
            rest.before = next
            world.after(.milliseconds(1)) { [self, rest] in cancelCustomerTasks(customer, rest, at: node) }
        }
    }

    func listCustomerTasks(_ operation: Operation) {
        guard isReachable(operation.node) else { return }
        var draw = SeededGenerator(seed: operation.salt)
        let customer = String(Int.random(in: 0..<PlannedTask.customers, using: &draw))
        var query = TaskQuery()
        query.labels = [TaskSpec.Label(key: PlannedTask.customerKey, value: customer)]
        query.limit = Limits.pageTasks
        let requestedAt = world.now
        call("a list", at: operation.node) { [query] in
            await $0.tasks(matching: query)
        } _: { [self] response in
            guard let response else { return }
            if response.missing.isEmpty { counters.completeLists += 1 }
            report(.list(customer, response, by: operation.node, requestedAt: requestedAt))
        }
    }

    private func requestDiagnosis(of id: TaskID, at node: Int) {
        let requestedAt = world.now
        call("the story of \(id)", at: node) {
            await $0.result { try await $0.diagnosis(of: id) }
        } _: { [self] response in
            if let response { report(.diagnosis(id, response, by: node, requestedAt: requestedAt)) }
        }
    }

    /// Half of the questions are for the time in which most has happened to the task: after it was sent.
    func queryEarlierState(_ operation: Operation) {
        guard isReachable(operation.node), !submissions.ids.isEmpty else { return }
        var draw = SeededGenerator(seed: operation.salt)
        let id = pickRecentTask(submissions.ids, newest: 100, &draw)
        guard let sent = submissions[id]?.sentAt else { return }
        let offsetMilliseconds = draw.logUniform(1...60_000)
        let at =
            draw.chance(50)
            ? min(world.now, sent + .milliseconds(Int64(offsetMilliseconds) - 100))
            : world.now - .milliseconds(Int64(offsetMilliseconds))
        let requestedAt = world.now
        counters.earlierStateQueries += 1
        call("the past of \(id)", at: operation.node) {
            await $0.result { try await $0.task(id, at: VirtualClock.trueTimestamp(at)) }
        } _: { [self] response in
            if let response {
                report(.earlierState(id, at: at, response, by: operation.node, requestedAt: requestedAt))
            }
        }
    }
}
