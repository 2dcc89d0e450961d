import ApusNodeCore
import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// Summarizes a run in a `SimulationReport`.
extension SimulationRun {
    /// Returns the report for a violated `invariant()`. Reads no node state, because the violation interrupted an event.
    func makeReport(failedAssertion message: String) -> SimulationReport {
        var report = SimulationReport(seed: plan.seed)
        report.seconds = Double(world.now.nanoseconds) / 1e9
        report.failure = SimulationReport.Failure(
            property: Invariant.assertionFailed.rawValue, meaning: Invariant.assertionFailed.meaning, detail: message,
            seconds: report.seconds)
        report.plan = plan.description
        report.lastEvents = eventLog.lines
        return report
    }

    func addViolation(to report: inout SimulationReport) {
        guard let violation else { return }
        report.failure = SimulationReport.Failure(
            property: violation.invariant.rawValue, meaning: violation.invariant.meaning, detail: violation.detail,
            seconds: Double(violation.at.nanoseconds) / 1e9)
        report.plan = plan.description
        report.lastEvents = eventLog.lines
    }

    func makeReport() -> SimulationReport {
        var report = SimulationReport(seed: plan.seed)
        addViolation(to: &report)
        report.traceHash = world.traceHash
        report.seconds = Double(world.now.nanoseconds) / 1e9
        report.events = world.eventCount
        report.nodes = world.nodes.count
        for (kind, count) in injector.injectedCounts { report.faults[kind.rawValue] = count }
        for (kind, count) in injector.weakenedCounts { report.spared[kind.rawValue] = count }
        for (cause, count) in checkers.runs.duplicates { report.duplicates[cause.rawValue] = count }
        report.secondsToFaults = faultsAt.map { Double($0.nanoseconds) / 1e9 }
        if let healedAt, let healthyAt { report.secondsToHealth = Double((healthyAt - healedAt).nanoseconds) / 1e9 }
        report.worstGap = gaps.longestSeconds
        guard let counters = clients?.counters else { return report }
        if violation == nil, finalChecker.isClusterDestroyed {
            report.inconclusiveReason = "the faults destroyed the whole cluster"
        }
        groundTruth.applies(.dataLoss, if: plan.allowsDataLoss || !groundTruth.exemptLedgers.isEmpty)
        for cause in checkers.runs.duplicates.keys {
            groundTruth.applies(cause == .unreliableNetwork ? .workerRepeat : .repeatAfterFault)
        }
        report.exemptions = groundTruth.appliedExemptions.map(\.rawValue).sorted()
        report.counts = [
            "tasks": counters.accepted, "submissions rejected": counters.rejected, "unconfirmed": counters.unconfirmed,
            "without response": counters.withoutResponse, "lookups": counters.lookups,
            "lookups unavailable": counters.unavailable,
            "views": groundTruth.viewCount, "aging rounds": agingRounds,
            "failovers": groundTruth.failoverCount,
            "node starts": world.nodes.reduce(0) { $0 + $1.startCount },
            "settings changes": counters.settings, "settings changes applied": counters.settingsDone,
            "schedule changes": counters.schedules, "schedule changes applied": counters.schedulesDone,
            "callbacks": world.observations.callbacks.count, "firings": submissions.schedules.firings,
            "subscription changes": counters.subscriptions, "messages": counters.messages,
            "message tasks": submissions.topics.taskCount,
            "workflow additions": world.observations.additions.count + submissions.workflows.additions.count,
            "earlier-state queries": counters.earlierStateQueries,
            "task lists": counters.completeLists, "archive records": archiveChecker?.lines.count ?? 0,
            "backups": counters.backups,
            "completions in history": archiveChecker?.completed ?? 0,
            "worker outcomes": workers?.finished ?? 0, "large results": world.largeResultCount,
            "scenario tasks checked": checkedScenarioTasks,
            "unique-key requests": scenarioClients?.sent.requests.values.count { $0.acceptedAt != nil } ?? 0,
            "external completions": scenarioClients?.sent.completions.count { $0.isRecorded == true } ?? 0,
            "attempts suspended": world.observations.runs.count { $0.end == .suspended },
            "workflows retried": scenarioClients?.sent.workflows.values.reduce(0) { $0 + $1.retriesConfirmed } ?? 0,
            "runs with critical memory": groundTruth.wasMemoryCritical ? 1 : 0,
            "ledgers destroyed": groundTruth.exemptLedgers.count,
            "forced recoveries": clusterOperator.recoveryCount,
            "recoveries with --give-up": clusterOperator.giveUpCount,
        ]
        for start in checkers.tenants.keys.starts where start.key != nil {
            guard let source = tenantClients?.requests[start.numbers[0]].source else { continue }
            report.counts["keyed starts (\(source.rawValue))", default: 0] += 1
        }
        if hasPassedDrill { report.counts["\(plan.options.drill.rawValue) drills"] = 1 }
        report.counts.merge(checkers.counts, uniquingKeysWith: +)
        return report
    }
}
