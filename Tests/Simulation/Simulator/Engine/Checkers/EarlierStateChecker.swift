import ApusPrimitives
import ApusService
import ApusTaskLedger

/// Checks the state that a node reports for a task at an earlier time against what the simulator observed at that time.
///
/// The query uses true time, but owners stamp events with their own clocks. An event within the greatest observed clock
/// error of the queried time may therefore appear on either side of that time.
///
/// - A task does not exist before it was sent, and exists once its client has the acknowledgment.
/// - A task has the outcome that clients saw from the reported finish time on, and not before. The outcome may appear
///   later if a clock that was ahead stamped the preceding event.
/// - No task is completed before a handler has completed.
/// - A task has its submitted priority until a client requests another priority, and has the new priority once the
///   change is confirmed.
/// - If no node has had a fault since the task was sent, the task is `processing` on the right node while a handler
///   runs it. Its attempt count is then close to the number of observed starts.
struct EarlierStateChecker {
    /// The maximum time that an owner needs to record an executor's progress when there is no fault.
    private static let lag = Duration.seconds(2)

    let id: TaskID
    let known: Submissions.KnownTask
    let time: Instant
    let world: World
    let groundTruth: GroundTruth

    /// The queried time as a wall-clock timestamp.
    var timestamp: Timestamp { VirtualClock.trueTimestamp(at: time) }
    /// The queried time minus the greatest clock error. An event before this instant precedes the queried time on every
    /// node's clock.
    private var certainlyBefore: Instant { time - groundTruth.clockError - .milliseconds(20) }
    private var certainlyAfter: Instant { time + groundTruth.clockError + .milliseconds(20) }

    var isFaultFree: Bool {
        world.nodes.allSatisfy {
            !groundTruth.wasAffectedByFault($0.index, since: known.sentAt)
                && !groundTruth.mayExitOnDiskFault($0.index, since: known.sentAt)
        }
    }

    /// Returns what is wrong with the response, or nil if the response is plausible.
    func lookupProblem(of lookup: Result<HistoricalLookup, TaskLookupError>, mayBeRetried: Bool) -> String? {
        switch lookup {
        case .success(.notAccepted(let at)):
            if timestamp >= at { return "was accepted later, at \(at.milliseconds)" }
            guard let accepted = known.acceptedAt, accepted < certainlyBefore else { return nil }
            return "was not yet accepted, but its client received the acknowledgment at \(accepted)"
        case .success(.notRetained(let since)):
            return timestamp < since ? nil : "has no history before \(since.milliseconds)"
        case .success(.found(let state)):
            if known.sentAt > certainlyAfter { return "existed, but it was sent at \(known.sentAt)" }
            if state.run > 1, !mayBeRetried { return "was in run \(state.run), but no retry was requested" }
            return outcomeProblem(in: state) ?? priorityProblem(in: state) ?? attemptProblem(in: state)
        case .failure: return nil
        }
    }

    private func outcomeProblem(in state: TaskSnapshot) -> String? {
        for run in 1...max(known.run, state.run) {
            guard let reported = known.reportedOutcomes[run]?.outcome, let end = reported.finishedAt else { continue }
            let isBefore = timestamp.milliseconds < end
            let hasEnded =
                timestamp.milliseconds >= end + 2 * groundTruth.clockError.milliseconds
                && !mayHaveRecordedOutcomeLate(ofRun: run)
            if state.run < run, hasEnded {
                return "was in run \(state.run), but a later run was reported as \(reported)"
            }
            if state.run > run, isBefore {
                return "was in run \(state.run), but an earlier run was reported as \(reported)"
            }
            guard state.run == run else { continue }
            if hasEnded {
                let isSame =
                    state.status == reported.status && state.finishedAt?.milliseconds == end
                    && (reported.status == .completed || state.failure?.type == reported.failure)
                if !isSame { return "was \(describe(state)), but it was reported as \(reported)" }
            } else if isBefore, state.status.isFinal {
                return "was already \(describe(state)), but it was reported as \(reported)"
            }
        }
        let runs = world.observations.runs(of: id).filter { $0.token.run == state.run }
        if state.status == .completed,
            !runs.contains(where: { $0.end == .completed && ($0.ended ?? .distantFuture) < certainlyAfter })
        {
            return "had completed, but no handler had completed it"
        }
        return nil
    }

    /// Returns whether the run's outcome may have been recorded late, because the task's ledger failed over after an
    /// attempt began. The new primary may have revoked the attempt's lease before learning the outcome. The task then
    /// appears unfinished until the outcome arrives.
    private func mayHaveRecordedOutcomeLate(ofRun run: UInt32) -> Bool {
        let ledger = groundTruth.view?.ledgers.first { TaskID.tag(of: $0.id) == id.ledgerTag }
        return world.observations.runs(of: id).contains {
            $0.token.run == run && $0.token.term < ledger?.term ?? $0.token.term.next
        }
    }

    private func priorityProblem(in state: TaskSnapshot) -> String? {
        let priority = state.spec.priority
        if known.firstChangeRequestedAt.map({ $0 > certainlyAfter }) ?? true, priority != known.task.spec.priority {
            return
                "had priority \(priority.rawValue) before any change from \(known.task.spec.priority.rawValue)"
        }
        if let (value, at) = known.priority, at < certainlyBefore, priority != value {
            return "had priority \(priority.rawValue), but a change to \(value.rawValue) was acknowledged"
        }
        return nil
    }

    private func attemptProblem(in state: TaskSnapshot) -> String? {
        guard isFaultFree, state.interruptions == 0 else { return nil }
        let runs = world.observations.runs(of: id).filter { $0.token.run == state.run }
        // Use the highest observed attempt number, not the number of handler runs, as the upper bound for the reported
        // attempt count. An attempt whose lease was released also has a number, and the task's owner counts that
        // attempt if it learned of the start.
        let most = runs.filter { $0.began < certainlyAfter }.map(\.token.attempt).max() ?? 0
        let least = UInt32(runs.count { $0.began + Self.lag < certainlyBefore })
        // In these states, allow one more attempt than was observed. That attempt may be about to start, or its lease
        // may be waiting for a commit on a slow disk. It may also have been cancelled or released before it started.
        let isBeginning = [.processing, .cancelled, .pending].contains(state.status)
        // Skip tasks for external workers. Their attempts never start if a lease response is lost, and some workers do
        // not report which attempts they have started.
        let isForWorkers = known.task.spec.type == SimulatedWorkers.taskType
        guard isForWorkers || (least...max(least, most + (isBeginning ? 1 : 0))).contains(state.attempt) else {
            return
                "was \(describe(state)) with \(state.attempt) attempts started, but \(least) to \(most) were observed"
        }
        let present = runs.first {
            $0.began + Self.lag < certainlyBefore && ($0.ended ?? world.now) > certainlyAfter && !mayHaveTimedOut($0)
        }
        let isElsewhere = present.map { $0.worker == nil && state.worker != world.nodes[$0.node].name } ?? false
        if let present, state.status != .processing || isElsewhere {
            return "was \(describe(state)), but node \(present.node) had been running it since \(present.began)"
        }
        return nil
    }

    /// Returns whether the attempt may have timed out by the queried time, although its handler is still running.
    private func mayHaveTimedOut(_ run: Observations.HandlerRun) -> Bool {
        certainlyAfter - run.began > .milliseconds(Int64(known.task.spec.timeout) * 97 / 100)
    }

    private func describe(_ state: TaskSnapshot) -> String {
        "\(state.status.name) in run \(state.run)"
            + (state.finishedAt.map { ", ended at \($0.milliseconds)" } ?? "")
            + (state.failure.map { ", with failure \($0.type)" } ?? "") + (state.worker.map { ", on \($0)" } ?? "")
    }
}
