import ApusPrimitives
import ApusTaskLedger

/// Checks unique keys, external completions and signals.
///
/// - No task is accepted while its request could be merged into another task with the same unique key.
/// - No request is merged into the task of an earlier window.
/// - An acknowledged payload is in the task that the response names, and in no other task. A rejected payload is in no
///   task.
/// - A task that waits for a client finishes with a value that a client sent. Only that client's response reports the
///   value as recorded.
/// - A signal has one task, unless that task expires. No signal or file is evicted before its lifetime ends.
extension ScenarioChecker {
    /// The period within which nodes are guaranteed to recognize a resent request as a duplicate, even if the request
    /// has no idempotency key. Nodes remember such requests for longer than this period.
    private static let repeatWindow = Duration.seconds(20)

    func checkUniqueKey(of acceptance: Acceptance, in ledger: LedgerID) throws(Violation) {
        guard let unique = acceptance.spec.unique, acceptance.spec.kind != .signal else { return }
        for id in ids {
            guard let other = committedTasks[id], other.spec.orderingKey == acceptance.spec.orderingKey else {
                continue
            }
            let isOpen = other.ledger == ledger && other.end == nil
            let counts =
                switch unique.until {
                case .start:
                    isOpen && !other.wasLeased && unique.window <= other.spec.unique?.window ?? 0
                        && other.payload.count < unique.size ?? .max
                case .end: isOpen
                case .period(let time):
                    wereAcceptedWithin(
                        milliseconds: time,
                        requestNumbers: other.allRequests
                            + ScenarioTask.decodeAll(from: acceptance.spec.payload).map(\.number))
                }
            if counts {
                throw makeViolation(
                    .uniqueTwice, "\(acceptance.id) was accepted while \(id) holds the unique key \(unique.key)")
            }
        }
    }

    /// Returns whether less than `milliseconds` passed from the first send to the last acknowledgment of the given
    /// requests. Returns false if a request was not acknowledged.
    private func wereAcceptedWithin(milliseconds: UInt64, requestNumbers numbers: [Int]) -> Bool {
        let times = numbers.flatMap { [sent.requests[$0]?.sentAt, sent.requests[$0]?.acceptedAt] }.compactMap(\.self)
        guard times.count == 2 * numbers.count, let first = times.min(), let last = times.max() else { return false }
        return isCertainlyShorter(last - first, than: milliseconds)
    }

    func checkUniqueKeyRequests() throws(Violation) {
        var tasksByRequest: [Int: [TaskID]] = [:]
        for id in ids {
            for number in committedTasks[id]?.allRequests ?? [] { tasksByRequest[number, default: []].append(id) }
        }
        for (number, request) in sent.requests.sorted(by: { $0.key < $1.key }) {
            let tasks = tasksByRequest[number] ?? []
            if request.isRejected, let task = tasks.first {
                throw makeViolation(.rejectedButAccepted, "request \(number) was rejected, but is in \(task)")
            }
            if let task = tasks.first(where: {
                committedTasks[$0]?.spec.unique?.window ?? 0 < request.spec.unique?.window ?? 0
            }) {
                throw makeViolation(
                    .tooEarly, "request \(number) was merged into \(task), whose window ends before the request's own")
            }
            let isRemembered =
                request.spec.idempotency != nil
                || request.acceptedAt.map { $0 - request.sentAt < Self.repeatWindow } ?? false
            if isRemembered, tasks.count > 1 {
                throw makeViolation(.payloadLost, "request \(number) is in \(tasks)")
            }
            guard let reported = request.tasks.first else { continue }
            guard request.tasks.allSatisfy({ $0 == reported }) else {
                throw makeViolation(.keyTwice, "request \(number) received the task IDs \(request.tasks)")
            }
            guard request.spec.unique?.onRepeat != .keep, !tasks.contains(reported),
                isLedgerFullyObserved(containing: reported) || committedTasks[reported]?.end != nil
            else { continue }
            throw makeViolation(.payloadLost, "request \(number) was reported to be in \(reported), but is in \(tasks)")
        }
    }

    func checkExternalCompletions() throws(Violation) {
        var signals: [String: TaskID] = [:]
        for id in ids {
            guard let state = committedTasks[id], state.spec.kind.isCompletedExternally,
                state.spec.queue != TaskSpec.fileQueue
            else {
                continue
            }
            let name = state.spec.unique?.key
            if let name, state.end?.kind != "expired", let other = signals.updateValue(id, forKey: name) {
                throw makeViolation(.falseSignal, "the \(name) exists as both \(other) and \(id)")
            }
            let target: SubmittedScenarios.Target = name.map { .signal($0) } ?? .task(id)
            // Collect the client requests that could have completed this task. If the task ran more than once, include
            // requests that were reported as not recorded. Such a request may have taken effect in one run of the
            // workflow, while its response describes the next run.
            let possible = sent.completions.filter {
                $0.target == target && ($0.isRecorded != false || state.ends.count > 1)
            }
            for (_, event) in state.ends {
                guard let given = Self.externalResultByteCount(in: event),
                    !possible.contains(where: { $0.bytes == given })
                else {
                    continue
                }
                throw makeViolation(
                    .falseSignal, "\(id) finished with an external result of \(given ?? 0) bytes that no client sent")
            }
        }
        for completion in sent.completions {
            guard let (id, status) = completion.reportedEnd, isLedgerFullyObserved(containing: id) else { continue }
            let ends = committedTasks[id]?.ends.filter { $0.kind == status.name } ?? []
            let isOwn = ends.contains { Self.externalResultByteCount(in: $0.event) == .some(completion.bytes) }
            guard ends.isEmpty || completion.isRecorded == true && !isOwn else { continue }
            throw makeViolation(
                .falseSignal,
                "\(id) was reported as \(status.name) to the client that completed it, but has a different status")
        }
    }

    /// Returns the size in bytes of the value with which a client completed the task, or `.some(nil)` if a client
    /// failed the task. Returns `.none` for any other event.
    private static func externalResultByteCount(in event: LedgerEvent) -> Int?? {
        switch event {
        case .completed(_, _, let result, _, _): result.byteCount
        case .failed(_, _, let failure, _, _) where failure.type == SubmittedScenarios.declined: .some(nil)
        default: .none
        }
    }
}
