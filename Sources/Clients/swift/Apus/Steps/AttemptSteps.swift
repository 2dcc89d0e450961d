/// What one attempt knows about its steps: the log, the names in use, and the failures that it has thrown or replayed.
///
/// A handler that catches a failure chooses a branch, and must choose it again in every attempt. But a retry exists to
/// run a failed step again. So each failure goes through these states:
///
/// 1. It is only in memory. If the attempt fails or crashes now, nothing depends on it, and the step runs again.
/// 2. It is stored once the handler goes on to a step, sleep or wait, or is suspended. A step starts only after that is
///    durable.
/// 3. It is removed if it ends the attempt or the enclosing step: see `settle`.
struct AttemptSteps {
    struct Failure {
        let name: String
        var record: StepFailureRecord
        /// The `fingerprint` of the error.
        let fingerprint: String
        /// The error is not the original's copy, because this program does not know its type.
        let isStandIn: Bool
        let thrownAt = ContinuousClock.now
        /// For a cancellation: the step that failed just before it, which probably caused it.
        var trigger: String?
        /// What this attempt went on to do. The record also covers earlier attempts.
        var sequel = StepFailureRecord.Sequel.nothing

        var isHandled: Bool { sequel > .nothing }
    }

    var log: StepLog
    let startedAt = ContinuousClock.now
    /// The steps whose bodies are running, and the sleeps that are being saved.
    var running: Set<String> = []
    /// When the sleeps that this attempt has reached will end, in Unix milliseconds.
    var sleepEnds: [Int64] = []
    /// For each running step, the keys of the waits inside it that have timed out.
    var waitKeys: [String: [String]] = [:]
    private(set) var usedNames: Set<String> = []
    /// Oldest first.
    private(set) var failures: [Failure] = []

    init(log: StepLog) { self.log = log }

    // MARK: Names

    mutating func claim(_ name: String) throws {
        guard usedNames.insert(name).inserted else { throw Self.reusedName(name, "in this attempt") }
    }

    /// Claims the names inside a replayed step, which this attempt does not reach.
    mutating func claimNames(inside name: String) throws {
        for inner in log.innerNames(of: name) { try claim(inner) }
    }

    /// Records the step around a step. A deploy may add or remove an enclosing step. Any other change of the parent
    /// means that the saved outcome is another step's.
    mutating func place(_ step: RunningStep) throws {
        let savedParent = log.parent(of: step.name)
        guard let parent = step.enclosing.last, parent != savedParent else { return }
        if let savedParent, !step.enclosing.contains(savedParent) {
            if log.innerNames(of: parent).contains(step.name) { return }
            guard log.result(of: step.name) == nil, log.failure(of: step.name) == nil else {
                throw Self.reusedName(
                    step.name, "in this task, inside step \"\(savedParent)\" and inside step \"\(parent)\"")
            }
        }
        try log.setParent(parent, of: step.name)
    }

    private static func reusedName(_ name: String, _ place: String) -> AttemptFailure {
        AttemptFailure(
            type: "invalid_step",
            message:
                "the step name \"\(name)\" is used twice \(place): in a loop or a shared function, add the index or an ID to the name",
            reusedName: name)
    }

    // MARK: Failures

    mutating func add(_ record: StepFailureRecord, of step: RunningStep, error: any Error, isStandIn: Bool = false) {
        var failure = Failure(name: step.name, record: record, fingerprint: error.fingerprint, isStandIn: isStandIn)
        if record.exception == nil, let previous = failures.last, !previous.isHandled {
            failure.trigger = previous.trigger ?? previous.name
        }
        failures.append(failure)
        if let parent = step.enclosing.last { waitKeys[parent, default: []] += record.waits ?? [] }
    }

    /// The handler has reached a step, sleep or wait, so it counts as having handled the failures so far.
    mutating func follow(with action: StepFailureRecord.Sequel) {
        // Whatever follows a failure also follows the older ones, so the search can end at the first that is up to date.
        for index in failures.indices.reversed() {
            guard failures[index].sequel < action else { break }
            failures[index].sequel = action
            guard failures[index].record.sequel < action else { continue }
            failures[index].record.sequel = action
            log.setFailure(failures[index].record, of: failures[index].name)
        }
    }

    /// The attempt is suspended or handed over, and the next one continues where it stopped.
    mutating func keepAllFailures() {
        for failure in failures where failure.record.exception != nil && log.failure(of: failure.name) == nil {
            log.setFailure(failure.record, of: failure.name)
        }
    }

    /// Removes the failures whose steps must run again, now that the attempt or the step `outer` has ended.
    ///
    /// Those are the failures that `error` reports, and those that nothing followed. If the task will not be retried
    /// automatically, a sleep does not count either: otherwise a manual retry of a loop that sleeps after each failed
    /// call would make no call.
    mutating func settle(after error: (any Error)?, inside outer: String? = nil, isFinal: Bool = false) {
        guard !failures.isEmpty else { return }
        let scope = outer.map { Set(log.innerNames(of: $0)) }
        let candidates = failures.filter { scope?.contains($0.name) ?? true }
        guard !candidates.isEmpty else { return }
        let reported = error.map(stepsReported) ?? []
        let causes = Set(candidates.filter { reported.contains($0.name) }.map { $0.trigger ?? $0.name })
        let obsolete = candidates.filter { failure in
            // The original led to a fallback, which the stand-in has missed. A worker that knows the type may follow.
            if failure.isStandIn, failure.record.sequel == .step, !failure.isHandled, !isFinal { return false }
            let isCancelledWithReported =
                failure.record.exception == nil && causes.contains(failure.trigger ?? failure.name)
            return reported.contains(failure.name) || isCancelledWithReported
                || failure.record.sequel < (isFinal ? .step : .sleep)
        }
        for failure in obsolete { log.setFailure(nil, of: failure.name) }
        let names = Set(obsolete.map(\.name))
        failures.removeAll { names.contains($0.name) }
    }

    /// The steps whose error is `error`, or is stored in it. If several steps threw equal errors, the later ones count.
    private func stepsReported(by error: any Error) -> Set<String> {
        var stepsByFingerprint = Dictionary(grouping: failures, by: \.fingerprint).mapValues { $0.map(\.name) }
        var reported: Set<String> = []
        error.visitNestedErrors { nested in
            // A retry loop has called the step again.
            if let name = (nested as? AttemptFailure)?.reusedName { reported.insert(name) }
            guard let name = stepsByFingerprint[nested.fingerprint]?.popLast() else { return true }
            reported.insert(name)
            return false
        }
        return reported
    }
}
