import ApusPrimitives
import ApusService
import ApusTaskLedger

/// Judges what a node tells of the state of a task at an earlier time, by what was seen at that time.
///
/// The question is for a time by a clock that is right. Nodes answer by the times that their owners have noted, each by its own
/// clock: what is near to that time, as near as any clock was ever wrong, may have been before or after it.
///
/// - A task is not there before it was sent, and is there once its client was told.
/// - Its outcome is what clients were told of it, from the time on that they were told with it, and not before; later, if a
///   clock ahead of that had noted what came before it.
/// - Nothing has completed before a handler has.
/// - It has the priority that it was submitted with, until somebody asks for another one; and that, once it was told to have
///   it.
/// - In quiet times, when nothing was wrong with any node since it was sent: it is `processing`, there, while a handler runs
///   it, and about as many attempts have begun as were seen to.
struct EarlierStateChecker {
    /// Until an owner has noted what an executor does, if nothing is wrong.
    private static let lag = Duration.seconds(2)

    let id: TaskID
    let known: Submissions.KnownTask
    let time: Instant
    let world: World
    let groundTruth: GroundTruth

    /// The time that was asked for.
    var timestamp: Timestamp { VirtualClock.trueTimestamp(time) }
    /// Surely before the time, and surely after it, whatever clocks say.
    private var certainlyBefore: Instant { time - groundTruth.clockError - .milliseconds(20) }
    private var certainlyAfter: Instant { time + groundTruth.clockError + .milliseconds(20) }

    var isFaultFree: Bool {
        world.nodes.allSatisfy {
            !groundTruth.wasAffectedByFault($0.index, since: known.sentAt)
                && !groundTruth.mayExitOnDiskFault($0.index, since: known.sentAt)
        }
    }

    /// Nil: nothing is wrong with the answer.
    func lookupProblem(of lookup: Result<HistoricalLookup, TaskLookupError>, mayBeRetried: Bool) -> String? {
        switch lookup {
        case .success(.notAccepted(let at)):
            if timestamp >= at { return "was accepted later, at \(at.milliseconds)" }
            guard let accepted = known.acceptedAt, accepted < certainlyBefore else { return nil }
            return "was not accepted yet; its client was told at \(accepted)"
        case .success(.notRetained(let since)):
            return timestamp < since ? nil : "is not kept before \(since.milliseconds)"
        case .success(.found(let state)):
            if known.sentAt > certainlyAfter { return "was there; it was sent at \(known.sentAt)" }
            if state.run > 1, !mayBeRetried { return "was in run \(state.run), and nobody has asked for that" }
            return outcomeProblem(state) ?? priorityProblem(state) ?? attemptProblem(state)
        case .failure: return nil
        }
    }

    private func outcomeProblem(_ state: TaskSnapshot) -> String? {
        for run in 1...max(known.run, state.run) {
            guard let reported = known.reportedOutcomes[run]?.outcome, let end = reported.finishedAt else { continue }
            let isBefore = timestamp.milliseconds < end
            let hasEnded =
                timestamp.milliseconds >= end + 2 * groundTruth.clockError.milliseconds && !wasRecordedLate(run)
            if state.run < run, hasEnded { return "was in run \(state.run); a later one was told to be \(reported)" }
            if state.run > run, isBefore { return "was in run \(state.run); an earlier one was told to be \(reported)" }
            guard state.run == run else { continue }
            if hasEnded {
                let isSame =
                    state.status == reported.status && state.finishedAt?.milliseconds == end
                    && (reported.status == .completed || state.failure?.type == reported.failure)
                if !isSame { return "was \(describe(state)); it was told to be \(reported)" }
            } else if isBefore, state.status.isFinal {
                return "was \(describe(state)) already; it was told to be \(reported)"
            }
        }
        let runs = world.observations.runs(of: id).filter { $0.token.run == state.run }
        if state.status == .completed,
            !runs.contains(where: { $0.end == .completed && ($0.ended ?? .distantFuture) < certainlyAfter })
        {
            return "had completed; no handler had"
        }
        return nil
    }

    /// Whether somebody has taken the ledger over since the attempts of the run began: he may have voided the lease before he
    /// heard of the end, and then it was at work until he did.
    private func wasRecordedLate(_ run: UInt32) -> Bool {
        let ledger = groundTruth.view?.ledgers.first { TaskID.tag(of: $0.id) == id.ledgerTag }
        return world.observations.runs(of: id).contains {
            $0.token.run == run && $0.token.term < ledger?.term ?? $0.token.term.next
        }
    }

    private func priorityProblem(_ state: TaskSnapshot) -> String? {
        let priority = state.spec.priority
        if known.firstChangeRequestedAt.map({ $0 > certainlyAfter }) ?? true, priority != known.task.spec.priority {
            return
                "had the priority \(priority.rawValue), and not yet another one than \(known.task.spec.priority.rawValue)"
        }
        if let (value, at) = known.priority, at < certainlyBefore, priority != value {
            return "had the priority \(priority.rawValue); it was told to have \(value.rawValue)"
        }
        return nil
    }

    private func attemptProblem(_ state: TaskSnapshot) -> String? {
        guard isFaultFree, state.interruptions == 0 else { return nil }
        let runs = world.observations.runs(of: id).filter { $0.token.run == state.run }
        // One that was given back has a number, too. It counts if its owner was told that it began.
        let most = runs.filter { $0.began < certainlyAfter }.map(\.token.attempt).max() ?? 0
        let least = UInt32(runs.count { $0.began + Self.lag < certainlyBefore })
        // The last one may be about to begin, or wait for its commit on a slow disk; or have been cancelled, or given back by
        // the one that had it, before that.
        let isBeginning = [.processing, .cancelled, .pending].contains(state.status)
        // Answers to workers are lost, and with them the attempts that they bring; and not all workers say what they have begun.
        let isForWorkers = known.task.spec.type == SimulatedWorkers.taskType
        guard isForWorkers || (least...max(least, most + (isBeginning ? 1 : 0))).contains(state.attempt) else {
            return "was \(describe(state)) and had begun \(state.attempt) attempts; \(least) to \(most) were seen"
        }
        let present = runs.first {
            $0.began + Self.lag < certainlyBefore && ($0.ended ?? world.now) > certainlyAfter && !mayHaveTimedOut($0)
        }
        let isElsewhere = present.map { $0.worker == nil && state.worker != world.nodes[$0.node].name } ?? false
        if let present, state.status != .processing || isElsewhere {
            return "was \(describe(state)); node \(present.node) ran it from \(present.began) on"
        }
        return nil
    }

    /// Whether the attempt may have failed by then, though its handler goes on.
    private func mayHaveTimedOut(_ run: Observations.HandlerRun) -> Bool {
        certainlyAfter - run.began > .milliseconds(Int64(known.task.spec.timeout) * 97 / 100)
    }

    private func describe(_ state: TaskSnapshot) -> String {
        "\(state.status.name) in run \(state.run)"
            + (state.finishedAt.map { ", ended at \($0.milliseconds)" } ?? "")
            + (state.failure.map { ", by \($0.type)" } ?? "") + (state.worker.map { ", at \($0)" } ?? "")
    }
}
