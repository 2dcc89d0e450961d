import ApusPrimitives
import ApusTaskLedger

/// Generators of random values for codec tests, biased toward small values.
extension SeededGenerator {
    mutating func randomArray<Value>(_ generate: (inout SeededGenerator) -> Value) -> [Value] {
        (0..<Int.random(in: 0...4, using: &self)).map { _ in generate(&self) }
    }

    mutating func randomOptional<Value>(_ generate: (inout SeededGenerator) -> Value) -> Value? {
        Bool.random(using: &self) ? generate(&self) : nil
    }

    mutating func randomElement<Value>(of values: [Value], else other: Value) -> Value {
        values.randomElement(using: &self) ?? other
    }

    /// Returns a number in `0...limit`, often near one of the two ends.
    mutating func randomNumber(upTo limit: UInt64) -> UInt64 {
        switch UInt8.random(in: 0...3, using: &self) {
        case 0: .random(in: 0...min(3, limit), using: &self)
        case 1: limit - .random(in: 0...min(3, limit), using: &self)
        default: .random(in: 0...limit, using: &self)
        }
    }

    mutating func randomCount() -> UInt32 { UInt32(randomNumber(upTo: 1 << 30)) }
    mutating func randomLedgerID() -> LedgerID { LedgerID(UInt32(randomNumber(upTo: UInt64(UInt32.max)))) }
    mutating func randomTerm() -> Term { Term(randomNumber(upTo: 1 << 62)) }
    mutating func randomLogPosition() -> LogPosition {
        LogPosition(term: randomTerm(), sequence: randomNumber(upTo: 1 << 62))
    }
    mutating func randomTaskID() -> TaskID { TaskID(high: next(), low: next()) }
    mutating func randomToken() -> FencingToken {
        FencingToken(run: randomCount(), term: randomTerm(), attempt: randomCount())
    }
    mutating func randomInstant() -> Instant {
        Instant(nanoseconds: .random(in: -1_000_000_000_000...1_000_000_000_000, using: &self))
    }
    mutating func randomTimestamp() -> Timestamp {
        Timestamp(milliseconds: Int64(randomNumber(upTo: 253_402_300_799_999)))
    }
    mutating func randomBytes() -> [UInt8] { randomArray { .random(in: 0...255, using: &$0) } }
    mutating func randomText() -> String {
        randomArray { $0.randomElement(of: ["a", "ß", "雨燕", " ", "\u{0}"], else: "") }.joined()
    }
    mutating func randomPriority() -> Priority { Priority(Int.random(in: 1...10, using: &self)) ?? .normal }

    mutating func randomNodeName() -> NodeName {
        guard let name = NodeName(randomElement(of: ["a", "node-1.example_x", "0"], else: "n")) else {
            preconditionFailure()
        }
        return name
    }

    mutating func randomSpec() -> TaskSpec {
        var spec = TaskSpec(
            type: "t" + randomText(), payload: randomBytes(), priority: randomPriority(),
            queue: randomNodeName().rawValue,
            retry: RetryPolicy(
                maxRetries: UInt16(randomNumber(upTo: 100)),
                backoff: randomElement(of: RetryPolicy.Backoff.allCases, else: .none),
                base: UInt32(randomNumber(upTo: UInt64(UInt32.max))),
                maximum: UInt32(randomNumber(upTo: UInt64(UInt32.max))),
                jitter: UInt16(randomNumber(upTo: 1000))),
            timeout: UInt32(randomNumber(upTo: 86_400_000)), delay: randomNumber(upTo: 31_536_000_000),
            expiry: randomOptional { $0.randomNumber(upTo: 31_536_000_000) },
            delivery: randomElement(of: TaskSpec.Delivery.allCases, else: .atLeastOnce),
            resultTTL: randomNumber(upTo: 31_536_000_000),
            metadata: randomArray { TaskSpec.Label(key: $0.randomText(), value: $0.randomText()) },
            dependencies: randomDependencies())
        spec.workflow = randomOptional { $0.randomWorkflowPart() }
        spec.fairnessKey = randomOptional { "f" + $0.randomText() }
        spec.submittedBy = randomOptional { "s" + $0.randomText() }
        return spec
    }

    mutating func randomFollowUp() -> FollowUp {
        FollowUp(
            type: "t" + randomText(), payload: randomBytes(), queue: randomNodeName().rawValue,
            priority: randomPriority(),
            timeout: UInt32(randomNumber(upTo: 86_400_000)))
    }

    mutating func randomWorkflowPart() -> WorkflowPart {
        let role: WorkflowPart.Role =
            switch Int.random(in: 1...4, using: &self) {
            case 1:
                .root(
                    WorkflowPlan(
                        stopsOnFailure: .random(using: &self),
                        callbacks: [WorkflowPlan.Callback(.always, randomFollowUp())]))
            case 2: .compensation(randomTaskID())
            case 3: .callback(randomElement(of: WorkflowPlan.Occasion.allCases, else: .always))
            default: .step
            }
        return WorkflowPart(
            workflow: randomTaskID(), ref: randomText(), role: role,
            compensation: randomOptional { $0.randomFollowUp() })
    }

    mutating func randomDependencies() -> TaskDependencies {
        let parents = randomArray { $0.randomTaskID() }
        guard !parents.isEmpty else { return .none }
        return TaskDependencies(
            parents: parents, onFailure: randomElement(of: TaskDependencies.FailurePolicy.allCases, else: .fail),
            needed: randomOptional { UInt16($0.randomNumber(upTo: UInt64(Limits.dependencies))) })
    }

    mutating func randomParentOutcome() -> ParentOutcome {
        ParentOutcome(
            end: randomElement(of: ParentOutcome.End.allCases, else: .lost),
            result: randomOptional { $0.randomBytes() },
            resultBytes: UInt32(randomNumber(upTo: UInt64(UInt32.max))), failure: randomOptional { $0.randomFailure() })
    }

    mutating func randomAcceptance() -> Acceptance {
        Acceptance(
            id: randomTaskID(), spec: randomSpec(), enqueuedAt: randomInstant(),
            due: randomOptional { $0.randomInstant() },
            expires: randomOptional { $0.randomInstant() })
    }

    mutating func randomLease() -> Lease {
        Lease(
            token: randomToken(), holder: NodeID(name: randomNodeName(), generation: Generation(next())),
            at: randomTimestamp(),
            isStarted: .random(using: &self),
            workerLeaseMilliseconds: Bool.random(using: &self) ? UInt32.random(in: 0...UInt32.max, using: &self) : nil)
    }

    mutating func randomFailure() -> TaskFailure {
        var failure = TaskFailure(type: randomText(), message: randomText(), isRetryable: .random(using: &self))
        if failure.isRetryable {
            failure.retryAfter = randomOptional { UInt32.random(in: 0...Limits.retryAfterMilliseconds, using: &$0) }
        }
        return failure
    }

    mutating func randomResult() -> TaskResult {
        .random(using: &self)
            ? .inline(randomBytes())
            : .detached(
                DetachedResult(
                    byteCount: 70_000, checksum: UInt32(truncatingIfNeeded: next()), holders: randomHolders()))
    }

    private mutating func randomHolders() -> [StoreHolder] {
        (0...Int.random(in: 0..<Limits.copies, using: &self)).map { _ in
            StoreHolder(name: randomNodeName(), store: StoreID(next()))
        }
    }

    private mutating func randomAmendment() -> Amendment {
        Amendment(
            payload: randomOptional {
                $0.randomElement(of: [true, false], else: true)
                    ? .replaced($0.randomBytes()) : .appended($0.randomBytes())
            },
            start: randomOptional { $0.randomOptional { $0.randomInstant() }.map { .at($0) } ?? .now },
            expiry: randomOptional {
                Amendment.Expiry(at: $0.randomInstant(), afterSubmission: $0.randomNumber(upTo: 31_536_000_000))
            },
            staleParents: randomArray { $0.randomTaskID() })
    }

    private mutating func randomSuspension() -> Suspension {
        Suspension(
            delay: randomOptional { $0.randomNumber(upTo: 31_536_000_000) }, tasks: randomArray { $0.randomTaskID() },
            signals: randomArray { $0.randomText() },
            isAny: .random(using: &self), checkpoint: randomOptional { $0.randomBytes() })
    }

    mutating func randomEvent() -> LedgerEvent {
        switch Int.random(in: 1...23, using: &self) {
        case 21: .amended(randomTaskID(), randomAmendment())
        case 22:
            .suspended(randomTaskID(), randomToken(), randomSuspension(), due: randomInstant(), at: randomTimestamp())
        case 23: .released(randomTaskID(), at: randomTimestamp())
        case 18: .resultMoved(randomTaskID(), randomToken(), to: randomHolders())
        case 1: .accepted(randomAcceptance())
        case 2: .leased(randomTaskID(), randomLease())
        case 3: .started(randomTaskID(), randomToken(), at: randomTimestamp())
        case 4:
            .completed(
                randomTaskID(), randomToken(), result: randomResult(), by: randomNodeName(), at: randomTimestamp())
        case 5:
            .failed(
                randomTaskID(), randomToken(), randomFailure(), by: randomOptional { $0.randomNodeName() },
                at: randomTimestamp())
        case 6:
            .rescheduled(randomTaskID(), randomToken(), randomFailure(), due: randomInstant(), at: randomTimestamp())
        case 7: .interrupted(randomTaskID(), randomToken(), isBlamed: .random(using: &self), at: randomTimestamp())
        case 8: .cancelRequested(randomTaskID(), at: randomTimestamp())
        case 9: .cancelled(randomTaskID(), at: randomTimestamp())
        case 10: .expired(randomTaskID(), at: randomTimestamp())
        case 11: .duplicateDiscarded(randomTaskID())
        case 12: .evicted(randomTaskID())
        case 13:
            .changed(
                randomTaskID(), randomPriority(), due: randomOptional { $0.randomInstant() }, at: randomTimestamp())
        case 15: .workflowFailing(randomTaskID(), by: randomTaskID(), at: randomTimestamp())
        case 16:
            .workflowEnded(
                randomTaskID(), randomElement(of: TaskStatus.allCases.filter(\.isFinal), else: .failed),
                randomOptional { $0.randomFailure() },
                at: randomTimestamp())
        case 20: .checkpointSaved(randomTaskID(), randomToken(), randomBytes())
        case 19: .callbackCreated(randomTaskID(), randomAcceptance())
        case 14: .dependencyEnded(randomTaskID(), randomTaskID(), randomParentOutcome(), at: randomTimestamp())
        default: .retried(randomTaskID(), run: randomCount(), enqueuedAt: randomInstant(), at: randomTimestamp())
        }
    }

    mutating func randomEntry() -> LedgerEntry { LedgerEntry(position: randomLogPosition(), event: randomEvent()) }

    mutating func randomTaskRecord() -> TaskRecord {
        let status = randomElement(of: TaskStatus.allCases, else: .pending)
        var record = TaskRecord(id: randomTaskID(), spec: randomSpec(), status: status, enqueuedAt: randomInstant())
        record.due = status == .scheduled ? randomInstant() : nil
        record.expires = randomOptional { $0.randomInstant() }
        record.lease = status == .processing ? randomLease() : nil
        if Bool.random(using: &self) { record.lease?.checkpointSequence = next() }
        record.run = randomCount()
        record.attempts = randomCount()
        record.unstartedLeases = randomCount()
        record.returnedLeases = randomCount()
        record.failures = randomCount()
        record.interruptions = randomCount()
        record.interruptionsBeforeProgress = randomCount()
        record.isCancelRequested = .random(using: &self)
        record.duplicatesDiscarded = randomCount()
        record.startedAt = randomOptional { $0.randomTimestamp() }
        record.worker = randomOptional { $0.randomNodeName() }
        record.finishedAt = status.isFinal ? randomTimestamp() : nil
        record.checkpoint = randomBytes()
        record.progress = randomOptional { TaskProgress(0.25, $0.randomText(), at: $0.randomTimestamp()) }
        record.result = randomOptional { $0.randomResult() }
        record.failure = randomOptional { $0.randomFailure() }
        record.finalToken = randomOptional { $0.randomToken() }
        record.leasedAt = randomOptional { $0.randomTimestamp() }
        record.changes = randomCount()
        record.parents = record.spec.dependencies.parents.map { _ in randomOptional { $0.randomParentOutcome() } }
        record.failedBy = randomOptional { $0.randomTaskID() }
        record.history = randomHistory()
        record.hasCallbackDelivery = status.isFinal && record.spec.callbackURL != nil && Bool.random(using: &self)
        return record
    }

    mutating func randomHistory() -> TaskHistory {
        TaskHistory(entries: randomArray { $0.randomHistoryEntry() }, truncatedCount: randomCount())
    }

    mutating func randomHistoryEntry() -> TaskHistory.Entry {
        let kind: TaskHistory.Entry.Kind =
            switch Int.random(in: 1...7, using: &self) {
            case 1: .attemptFailed(randomFailure())
            case 2: .interrupted(isBlamed: .random(using: &self))
            case 3:
                .ended(
                    randomElement(of: TaskStatus.allCases.filter(\.isFinal), else: .failed),
                    randomOptional { $0.randomFailure() })
            case 4: .retried
            case 5: .changed(randomPriority(), from: randomPriority())
            case 6: .released
            default: .cancelRequested
            }
        return TaskHistory.Entry(
            kind: kind, at: randomTimestamp(), run: randomCount(), token: randomOptional { $0.randomToken() },
            node: randomOptional { $0.randomNodeName() },
            leasedAt: randomOptional { $0.randomTimestamp() }, startedAt: randomOptional { $0.randomTimestamp() },
            due: randomOptional { $0.randomInstant() }, returnedLeases: randomCount())
    }

    mutating func randomReplicaReply() -> ReplicaReply {
        switch Int.random(in: 1...4, using: &self) {
        case 1: .held(randomLogPosition())
        case 2: .copying
        case 3: .sealed(randomTerm())
        default:
            .mismatch(
                last: randomLogPosition(), tail: randomArray { $0.randomEntry() }, isComplete: .random(using: &self))
        }
    }

    mutating func randomAttemptID() -> AttemptID {
        AttemptID(ledger: randomLedgerID(), id: randomTaskID(), token: randomToken())
    }

    mutating func randomAttemptReport() -> AttemptReport {
        let outcome: AttemptOutcome =
            switch Int.random(in: 1...4, using: &self) {
            case 1: .completed(randomResult())
            case 2: .failed(randomFailure())
            case 3: .stopped
            default: .released
            }
        return AttemptReport(attempt: randomAttemptID(), outcome: outcome)
    }
}
