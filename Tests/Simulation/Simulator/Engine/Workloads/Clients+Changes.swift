import ApusPrimitives
import ApusService
import ApusTaskLedger

/// Client operations on previously submitted tasks: changes, retries, purges, bulk cancellations, listings and history
/// queries.
extension Clients {
    func performTaskOperation(_ operation: Operation) {
        guard isReachable(operation.node), !submissions.ids.isEmpty else { return }
        var generator = SeededGenerator(seed: operation.salt)
        switch operation.kind {
        case .change:
            // The newest tasks are the most likely to be still waiting.
            let id = pickRecentTask(from: submissions.ids, amongNewest: 20, using: &generator)
            let priority = generator.drawBool(percent: 70) ? Priority(Int.random(in: 1...10, using: &generator)) : nil
            let delay: UInt64? =
                generator.drawBool(percent: 30)
                ? 0 : generator.drawBool(percent: 70) ? UInt64(generator.drawLogUniform(in: 10...10_000)) : nil
            requestChange(
                .change(priority: priority ?? (delay == nil ? .high : nil), delay: delay), to: id, at: operation.node)
        case .retry:
            guard let id = pickDeadLetter(using: &generator) else { return }
            requestChange(.retry, to: id, at: operation.node)
        case .purge:
            guard let id = pickDeadLetter(using: &generator) else { return }
            requestChange(.purge, to: id, at: operation.node)
        case .bulkChange: retryOrPurgeDeadLetters(operation)
        case .bulkCancel: startBulkCancel(operation)
        default:
            requestDiagnosis(
                of: pickRecentTask(from: submissions.ids, amongNewest: 100, using: &generator), at: operation.node)
        }
    }

    private func pickRecentTask(from ids: [TaskID], amongNewest count: Int, using generator: inout SeededGenerator)
        -> TaskID
    {
        ids[ids.count - 1 - Int.random(in: 0..<min(count, ids.count), using: &generator)]
    }

    /// Returns a random recent task that was reported as unsuccessful. Returns nil if there is none, or if the chosen
    /// task is a poison task, because retrying that task would crash more nodes.
    private func pickDeadLetter(using generator: inout SeededGenerator) -> TaskID? {
        guard !submissions.deadLetters.isEmpty else { return nil }
        let id = pickRecentTask(from: submissions.deadLetters, amongNewest: 50, using: &generator)
        return submissions[id]?.task.style == .poison ? nil : id
    }

    private func requestChange(_ change: TaskChange, to id: TaskID, at node: Int) {
        counters.taskChanges += 1
        submissions.recordChangeRequest(change, for: id, at: world.now)
        let requestedAt = world.now
        callService("a change of \(id)", at: node) {
            await $0.captureResult { try await $0.tasks.applyChange(change, to: id) }
        } _: { [self] response in
            guard let response else { return }
            if case .success(.applied) = response { counters.taskChangesDone += 1 }
            report(.change(change, id, response, by: node, requestedAt: requestedAt))
        }
    }

    /// Retries or purges dead letters in bulk, except poison tasks. With several queues, the request usually targets
    /// one queue, so that the checkers can verify that the others are unaffected.
    private func retryOrPurgeDeadLetters(_ operation: Operation) {
        var generator = SeededGenerator(seed: operation.salt)
        let node = operation.node
        let queue: String? =
            plan.options["queues"] > 1 && generator.drawBool(percent: 70)
            ? PlannedTask.queueName(Int.random(in: 0..<plan.options["queues"], using: &generator)) : nil
        let bulkChange = DeadLetterChange(isPurge: generator.drawBool(percent: 40), queue: queue, error: "scripted")
        counters.taskChanges += 1
        submissions.recordBulkChangeRequest(bulkChange, at: world.now)
        let requestedAt = world.now
        callService("a bulk change", at: node) {
            await $0.deadLetters.changeDeadLetters(bulkChange)
        } _: { [self] response in
            guard let response else { return }
            if response.count > 0 { counters.taskChangesDone += 1 }
            report(.bulkChange(bulkChange, response, by: node, requestedAt: requestedAt))
        }
    }

    private func startBulkCancel(_ operation: Operation) {
        var generator = SeededGenerator(seed: operation.salt)
        let customer = String(Int.random(in: 0..<PlannedTask.customers, using: &generator))
        var query = TaskQuery()
        query.labels = [TaskSpec.Label(key: PlannedTask.customerKey, value: customer)]
        query.scanLimit = generator.drawBool(percent: 50) ? Int.random(in: 1...50, using: &generator) : nil
        cancelTasks(ofCustomer: customer, matching: query, at: operation.node)
    }

    /// Cancels the tasks of a customer, and repeats the request until all pages are processed.
    private func cancelTasks(ofCustomer customer: String, matching query: TaskQuery, at node: Int) {
        guard isReachable(node) else { return }
        counters.taskChanges += 1
        submissions.recordBulkCancelRequest(forCustomer: customer, at: world.now)
        let requestedAt = world.now
        callService("a bulk cancellation", at: node) {
            await $0.tasks.cancelAll(query, isDryRun: false)
        } _: { [self] response in
            guard let response else { return }
            if response.cancelled + response.stopping > 0 { counters.taskChangesDone += 1 }
            guard let next = response.nextCursor else {
                // Report the response to the checkers only if the cancellation took a single request. With several
                // pages, the last response covers only the oldest tasks.
                if query.before == nil { report(.bulkCancel(customer, response, by: node, requestedAt: requestedAt)) }
                return
            }
            var rest = query
            rest.before = next
            world.schedule(after: .milliseconds(1)) { [self, rest] in
                cancelTasks(ofCustomer: customer, matching: rest, at: node)
            }
        }
    }

    func listCustomerTasks(_ operation: Operation) {
        guard isReachable(operation.node) else { return }
        var generator = SeededGenerator(seed: operation.salt)
        let customer = String(Int.random(in: 0..<PlannedTask.customers, using: &generator))
        var query = TaskQuery()
        query.labels = [TaskSpec.Label(key: PlannedTask.customerKey, value: customer)]
        query.limit = Limits.pageTasks
        let requestedAt = world.now
        callService("a task listing", at: operation.node) { [query] in
            await $0.tasks.tasks(matching: query)
        } _: { [self] response in
            guard let response else { return }
            if response.missing.isEmpty { counters.completeLists += 1 }
            report(.list(customer, response, by: operation.node, requestedAt: requestedAt))
        }
    }

    private func requestDiagnosis(of id: TaskID, at node: Int) {
        let requestedAt = world.now
        callService("a diagnosis of \(id)", at: node) {
            await $0.captureResult { try await $0.tasks.diagnosis(of: id) }
        } _: { [self] response in
            if let response { report(.diagnosis(id, response, by: node, requestedAt: requestedAt)) }
        }
    }

    /// Requests the state of a recent task at an earlier time. Half of the queries target the period just after the
    /// submission, when the task changes most.
    func queryEarlierState(_ operation: Operation) {
        guard isReachable(operation.node), !submissions.ids.isEmpty else { return }
        var generator = SeededGenerator(seed: operation.salt)
        let id = pickRecentTask(from: submissions.ids, amongNewest: 100, using: &generator)
        guard let sent = submissions[id]?.sentAt else { return }
        let offsetMilliseconds = generator.drawLogUniform(in: 1...60_000)
        let at =
            generator.drawBool(percent: 50)
            ? min(world.now, sent + .milliseconds(Int64(offsetMilliseconds) - 100))
            : world.now - .milliseconds(Int64(offsetMilliseconds))
        let requestedAt = world.now
        counters.earlierStateQueries += 1
        callService("an earlier-state query for \(id)", at: operation.node) {
            await $0.captureResult { try await $0.tasks.task(id, at: VirtualClock.trueTimestamp(at: at)) }
        } _: { [self] response in
            if let response {
                report(.earlierState(id, at: at, response, by: operation.node, requestedAt: requestedAt))
            }
        }
    }
}
