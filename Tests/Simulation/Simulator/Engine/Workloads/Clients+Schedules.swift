import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews

/// Clients that create, change, pause and delete schedules through any node.
extension Clients {
    private static func scheduleName(_ number: Int) -> String { "schedule-\(number)" }

    func changeSchedule(_ operation: Operation) {
        guard isReachable(operation.node), plan.options["schedules"] > 0 else { return }
        var generator = SeededGenerator(seed: operation.salt)
        let name = Self.scheduleName(Int.random(in: 0..<plan.options["schedules"], using: &generator))
        if generator.drawBool(percent: 12) { return deleteSchedule(name, at: operation.node, retriesUntilDone: false) }
        let draft = makeScheduleDraft(named: name, using: &generator)
        submissions.schedules.recordRequest(forScheduleNamed: name)
        counters.schedules += 1
        callService("a schedule change", at: operation.node) {
            await $0.schedules.setSchedule(draft)
        } _: { [self] outcome in
            switch outcome {
            case .created(let report), .changed(let report):
                counters.schedulesDone += 1
                eventLog.record(
                    world.now,
                    "node \(operation.node) sets \(name): version \(report.version), \(draft.timing), \(draft.overlap), "
                        + "\(draft.catchUp)\(draft.isPaused ? ", paused" : "")")
            case .unknownTimeZone, .unknownTaskType, .unknownNestedType, .callbackUnsigned, .rejected,
                .unavailable,
                .unconfirmed, nil:
                break
            }
        }
        guard generator.drawBool(percent: 40) else { return }
        let node = Int.random(in: world.nodes.indices, using: &generator)
        world.schedule(after: .milliseconds(Int64(generator.drawLogUniform(in: 100...20_000)))) { [self] in
            guard isReachable(node) else { return }
            callService("a schedule listing", at: node) {
                await $0.schedules.schedules(named: name).count
            } _: { _ in
            }
        }
    }

    /// Deletes all schedules, because the cluster never becomes idle while schedules fire.
    func deleteAllSchedules() {
        for number in 0..<plan.options["schedules"] {
            deleteSchedule(Self.scheduleName(number), at: number % world.nodes.count, retriesUntilDone: true)
        }
    }

    private func deleteSchedule(_ name: String, at node: Int, retriesUntilDone: Bool) {
        let retry: @Sendable () -> Void = { [self] in
            guard retriesUntilDone else { return }
            world.schedule(after: Self.retryDelay) { [self] in
                deleteSchedule(name, at: (node + 1) % world.nodes.count, retriesUntilDone: true)
            }
        }
        guard isReachable(node) else { return retry() }
        callService("a schedule deletion", at: node) {
            await $0.settings.changeSettings(.deleteSchedule(name))
        } _: { [self] outcome in
            switch outcome {
            case .applied: eventLog.record(world.now, "node \(node) deletes \(name)")
            // Trust "unknown schedule" only if the newest view also lacks the schedule, because the responding node may
            // have an older view.
            case .rejected(.unknownSchedule) where groundTruth.view?.settings.schedule(named: name) == nil: break
            case .rejected, .unavailable, .unconfirmed, nil: retry()
            }
        }
    }

    private func makeScheduleDraft(named name: String, using generator: inout SeededGenerator) -> ScheduleDraft {
        let overlap = generator.pickWeighted([(value: OverlapPolicy.skip, weight: 2), (.queue, 2), (.replace, 1)])
        // With the `queue` policy, a task must be shorter than the schedule's interval, or the backlog grows forever.
        let longest = overlap == .queue ? 300 : 4000
        let length = max(1, UInt32(generator.drawLogUniform(in: 2...longest)) * UInt32(plan.workPercent) / 100)
        var task = TaskSpec(
            type: SimulatedHandler.taskType,
            payload: HandlerScript(milliseconds: length, failures: generator.drawBool(percent: 10) ? 1 : 0).payload,
            retry: RetryPolicy(maxRetries: 2, base: 100, maximum: 500))
        if plan.options["queues"] > 1 {
            task.queue = PlannedTask.queueName(Int.random(in: 0..<plan.options["queues"], using: &generator))
        }
        let timing: ScheduleSettings.Timing =
            generator.drawBool(percent: 50)
            ? .interval(UInt64(generator.drawLogUniform(in: 1000...20_000)))
            : .cron(
                generator.pickWeighted([
                    (value: "* * * * * *", weight: 1), ("*/2 * * * * *", 1), ("*/5 * * * * *", 1),
                    ("0,7,31 * * * * *", 1),
                ]), timeZone: "UTC")
        return ScheduleDraft(
            name: name, timing: timing,
            jitter: generator.drawBool(percent: 30) ? UInt32(generator.drawLogUniform(in: 100...3000)) : 0,
            overlap: overlap,
            catchUp: generator.pickWeighted([(value: CatchUpPolicy.none, weight: 1), (.one, 1), (.all, 2)]),
            isPaused: generator.drawBool(percent: 8), task: task,
            inherited: generator.drawBool(percent: 30) ? [.timeout] : [])
    }
}
