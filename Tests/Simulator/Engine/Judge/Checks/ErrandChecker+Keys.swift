import ApusPrimitives
import ApusTaskLedger

/// Unique keys, answers and signals.
///
/// - No task is accepted while another one of its key could take its request in.
/// - No request goes into the task of an earlier window.
/// - A payload that was acknowledged is in the task that the answer names, and in no other. One that was refused is in none.
/// - A task that waits for a client ends with what one of them has sent. Only that one is told that it was recorded.
/// - A signal has one task, unless that expires. No signal or file is forgotten before its lifetime is over.
extension ErrandChecker {
    /// Less than a home remembers a request without an idempotency key.
    private static let repetitionTime = Duration.seconds(20)

    func checkKey(of acceptance: Acceptance, in ledger: LedgerID) throws(Violation) {
        guard let unique = acceptance.spec.unique, !acceptance.spec.isSignal else { return }
        for id in ids {
            guard let other = courses[id], other.spec.orderingKey == acceptance.spec.orderingKey else { continue }
            let isOpen = other.ledger == ledger && other.end == nil
            let counts =
                switch unique.until {
                case .start:
                    isOpen && !other.wasLeased && unique.window <= other.spec.unique?.window ?? 0
                        && other.payload.count < unique.size ?? .max
                case .end: isOpen
                case .period(let time):
                    areWithin(time, other.taken + Errand.all(in: acceptance.spec.payload).map(\.number))
                }
            if counts { throw wrong(.uniqueTwice, "\(acceptance.id) is accepted, and \(id) has the key \(unique.key)") }
        }
    }

    /// Whether these requests were all sent and answered in less time.
    private func areWithin(_ milliseconds: UInt64, _ numbers: [Int]) -> Bool {
        let times = numbers.flatMap { [sent.requests[$0]?.sentAt, sent.requests[$0]?.acceptedAt] }.compactMap(\.self)
        guard times.count == 2 * numbers.count, let first = times.min(), let last = times.max() else { return false }
        return isShorter(last - first, than: milliseconds)
    }

    func checkRequests() throws(Violation) {
        var takers: [Int: [TaskID]] = [:]
        for id in ids { for number in courses[id]?.taken ?? [] { takers[number, default: []].append(id) } }
        for (number, request) in sent.requests.sorted(by: { $0.key < $1.key }) {
            let tasks = takers[number] ?? []
            if request.isRefused, let task = tasks.first {
                throw wrong(.refusedButAccepted, "the request \(number) was refused, and is in \(task)")
            }
            if let task = tasks.first(where: {
                courses[$0]?.spec.unique?.window ?? 0 < request.spec.unique?.window ?? 0
            }) {
                throw wrong(.tooEarly, "the request \(number) is in \(task), whose window ends before its own")
            }
            let isRemembered =
                request.spec.idempotency != nil
                || request.acceptedAt.map { $0 - request.sentAt < Self.repetitionTime } ?? false
            if isRemembered, tasks.count > 1 { throw wrong(.payloadLost, "the request \(number) is in \(tasks)") }
            guard let told = request.tasks.first else { continue }
            guard request.tasks.allSatisfy({ $0 == told }) else {
                throw wrong(.keyTwice, "the request \(number) was answered with \(request.tasks)")
            }
            guard request.spec.unique?.onRepeat != .keep, !tasks.contains(told),
                isAllSeen(of: told) || courses[told]?.end != nil
            else { continue }
            throw wrong(.payloadLost, "the request \(number) was told to be in \(told), and is in \(tasks)")
        }
    }

    func checkAnswers() throws(Violation) {
        var signals: [String: TaskID] = [:]
        for id in ids {
            guard let course = courses[id], course.spec.isWait, course.spec.queue != TaskSpec.fileQueue else {
                continue
            }
            let name = course.spec.unique?.key
            if let name, course.end?.kind != "expired", let other = signals.updateValue(id, forKey: name) {
                throw wrong(.falseSignal, "the \(name) is \(other), and \(id) as well")
            }
            let target: SubmittedErrands.Target = name.map { .signal($0) } ?? .task(id)
            // The answer to a step may be recorded in one run, and its client be told of the next.
            let possible = sent.answers.filter {
                $0.target == target && ($0.isRecorded != false || course.ends.count > 1)
            }
            for (_, event) in course.ends {
                guard let given = Self.answer(in: event), !possible.contains(where: { $0.bytes == given }) else {
                    continue
                }
                throw wrong(.falseSignal, "\(id) has ended with an answer of \(given ?? 0) bytes that nobody has given")
            }
        }
        for answer in sent.answers {
            guard let (id, status) = answer.told, isAllSeen(of: id) else { continue }
            let ends = courses[id]?.ends.filter { $0.kind == status.name } ?? []
            let isOwn = ends.contains { Self.answer(in: $0.event) == .some(answer.bytes) }
            guard ends.isEmpty || answer.isRecorded == true && !isOwn else { continue }
            throw wrong(
                .falseSignal, "a client was told that \(id) is \(status.name), by its answer or before; it is not")
        }
    }

    /// The size of a value, or none for a failure; nil: no client has ended the task so.
    private static func answer(in event: LedgerEvent) -> Int?? {
        switch event {
        case .completed(_, _, let result, _, _): result.byteCount
        case .failed(_, _, let failure, _, _) where failure.type == SubmittedErrands.declined: .some(nil)
        default: .none
        }
    }
}
