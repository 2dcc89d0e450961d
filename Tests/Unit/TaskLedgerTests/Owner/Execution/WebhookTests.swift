import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Tests webhook deliveries. Each run of a task with a callback URL creates exactly one delivery task, even across
/// failovers.
@Suite struct WebhookTests {
    static let url = "https://example.com/done?x=\"1\""

    static func makeSpec(retries: UInt16 = 0) -> TaskSpec {
        var spec = TaskSpec(
            type: "t", priority: .high, queue: "q", retry: RetryPolicy(maxRetries: retries, backoff: .none),
            metadata: [TaskSpec.Label(key: "k", value: "\u{1}\"v\"")])
        spec.callbackURL = url
        return spec
    }

    static func deliveries(_ harness: OwnerHarness) -> [TaskRecord] {
        let state = harness.owner.ledgerCopy(of: Sample.ledger)?.state
        return (state?.sortedIDs ?? []).compactMap { state?[$0] }.filter(\.spec.isDelivery)
    }

    /// Runs one event loop turn, including the creation of pending deliveries, and returns the started assignments.
    @discardableResult static func runTurn(_ harness: OwnerHarness) -> [Assignment] {
        harness.owner.createPendingWebhookTasks(at: harness.now)
        harness.owner.setFreeSlots(8)
        return harness.runTurn().starts
    }

    static func payloadText(_ record: TaskRecord?) -> String {
        String(decoding: record?.spec.payload ?? [], as: UTF8.self)
    }

    enum Ending: CaseIterable { case completed, failed, cancelled, cancelledWhileRunning, expired, poisoned }

    @Test(arguments: Ending.allCases) func everyOutcomeCreatesExactlyOneDelivery(ending: Ending) throws {
        let harness = OwnerHarness(slots: 8)
        var spec = Self.makeSpec()
        if ending == .expired { spec.expiry = 10 }
        let id = try #require(try harness.submit(spec).first)
        if ending == .expired { harness.now += .seconds(1) }
        let status: TaskStatus
        switch ending {
        case .completed:
            harness.reportOutcome(
                try #require(harness.runTurn().starts.first).attempt, .completed(.inline(Array("[1.50]".utf8))))
            status = .completed
        case .failed:
            harness.reportOutcome(try #require(harness.runTurn().starts.first).attempt, .failed(Sample.finalFailure))
            status = .failed
        case .cancelled:
            #expect(harness.cancel(id) == .cancelled)
            status = .cancelled
        case .cancelledWhileRunning:
            let attempt = try #require(harness.runTurn().starts.first).attempt
            #expect(harness.cancel(id) == .requested)
            harness.reportOutcome(attempt, .stopped)
            status = .cancelled
        case .expired:
            harness.fireDueTimers()
            status = .expired
        case .poisoned:
            for _ in 0..<Limits.poisonInterruptions {
                let attempt = try #require(harness.grantToThief().first ?? harness.runTurn().starts.first)
                harness.owner.recordAttemptsStarted([attempt.attempt], at: harness.now, timestamp: Sample.timestamp)
                if harness.owner.task(id)?.lease?.holder == Sample.thief {
                    harness.install(view: 2, members: [Sample.me])
                    harness.install(view: 3)
                } else {
                    break
                }
            }
            if harness.status(id) == .processing, let lease = harness.owner.task(id)?.lease {
                harness.reportOutcome(
                    AttemptID(ledger: Sample.ledger, id: id, token: lease.token), .failed(Sample.finalFailure))
            }
            status = .failed
        }
        #expect(harness.status(id) == status)
        #expect(Self.deliveries(harness).isEmpty, "no callback is sent before the outcome is committed")
        harness.commitPendingEntries()
        let starts = Self.runTurn(harness)
        let delivery = try #require(Self.deliveries(harness).first)
        #expect(starts.map(\.id) == [delivery.id])
        #expect(delivery.id == harness.owner.task(id)?.deliveryID)
        #expect(delivery.spec.queue == TaskSpec.deliveryQueue && delivery.spec.priority == .high)
        #expect(delivery.spec.retry == TaskSpec.deliveryRetry && delivery.spec.callbackURL == nil)
        #expect(Self.payloadText(delivery).contains("\"type\":\"task.\(status.name)\""))
        #expect(harness.owner.task(id)?.hasCallbackDelivery == true)
        #expect(harness.owner.firstInvariantViolation() == nil)
        // The delivery's own outcome triggers no webhook, and the original task gets no second delivery.
        harness.reportOutcome(try #require(starts.first).attempt, .completed(.inline(Array("1".utf8))))
        for _ in 0..<3 {
            harness.commitPendingEntries()
            Self.runTurn(harness)
        }
        #expect(Self.deliveries(harness).count == 1)
        #expect(harness.owner.hasPendingCallbacks == false)
    }

    @Test func deliveryPayloadDescribesTheTaskAndItsResult() throws {
        let harness = OwnerHarness()
        let id = try #require(try harness.submit(Self.makeSpec()).first)
        harness.reportOutcome(
            try #require(harness.runTurn().starts.first).attempt, .completed(.inline(Array("{\"n\":1.50}".utf8))))
        harness.commitPendingEntries()
        Self.runTurn(harness)
        let created = id.createdAt.rfc3339
        let message = """
            {"url":"https://example.com/done?x=\\"1\\"","message":{"type":"task.completed",\
            "timestamp":"1970-01-01T00:00:00.007Z","data":{"id":"\(id)","task_type":"t","queue":"q",\
            "status":"completed","run":1,"attempts":1,"created_at":"\(created)",\
            "started_at":"1970-01-01T00:00:00.007Z","finished_at":"1970-01-01T00:00:00.007Z","worker":"me",\
            "metadata":{"k":"\\u0001\\"v\\""},"result_bytes":10,"result":{"n":1.50}}}}
            """
        #expect(Self.payloadText(Self.deliveries(harness).first) == message)
    }

    @Test func deliveryIncludesTheErrorButOmitsAnOversizedResult() throws {
        let harness = OwnerHarness(slots: 8)
        _ = try harness.submit(Self.makeSpec(), Self.makeSpec(), Self.makeSpec())
        let starts = harness.runTurn().starts
        let result = Array(repeating: UInt8(ascii: "1"), count: Limits.webhookResultBytes)
        harness.reportOutcome(starts[0].attempt, .failed(Sample.finalFailure))
        harness.reportOutcome(starts[1].attempt, .completed(.inline(result)))
        harness.reportOutcome(starts[2].attempt, .completed(.inline(result + [UInt8(ascii: "1")])))
        harness.commitPendingEntries()
        Self.runTurn(harness)
        let messages = Self.deliveries(harness).map { Self.payloadText($0) }
        let failed = try #require(messages.first { $0.contains("task.failed") })
        #expect(failed.hasSuffix("\"error\":{\"type\":\"e\",\"message\":\"m\",\"retryable\":false}}}}"))
        #expect(messages.count { $0.contains("\"result\":1") } == 1)
        #expect(messages.contains { $0.hasSuffix("\"result_bytes\":65537}}}") })
    }

    @Test func deliveryIsCreatedOncePerRunNotPerAttempt() throws {
        let harness = OwnerHarness()
        let id = try #require(try harness.submit(Self.makeSpec(retries: 1)).first)
        harness.reportOutcome(try #require(harness.runTurn().starts.first).attempt, .failed(Sample.failure))
        harness.commitPendingEntries()
        Self.runTurn(harness)
        #expect(Self.deliveries(harness).isEmpty)
        harness.fireDueTimers()
        harness.reportOutcome(try #require(harness.runTurn().starts.first).attempt, .failed(Sample.failure))
        #expect(harness.applyChange(.retry, for: id) == .unsettled, "the outcome is not committed")
        harness.commitPendingEntries()
        #expect(harness.applyChange(.retry, for: id) == .unsettled, "no callback is sent yet")
        let first = try #require(Self.runTurn(harness).first)
        harness.reportOutcome(first.attempt, .completed([0x31]))
        #expect(harness.applyChange(.retry, for: id) == .done)
        #expect(harness.owner.task(id)?.hasCallbackDelivery == false && harness.owner.task(id)?.deliveryID == nil)
        harness.reportOutcome(try #require(harness.runTurn().starts.first).attempt, .completed([0x31]))
        harness.commitPendingEntries()
        let second = try #require(Self.runTurn(harness).first)
        #expect(second.id != first.id, "another message")
        #expect(Self.payloadText(harness.owner.task(second.id)).contains("\"run\":2"))
        #expect(Self.deliveries(harness).count == 2)
    }

    /// After a failover, the new primary creates the delivery for a committed outcome only if the old primary had not
    /// created it.
    @Test(arguments: [false, true]) func failoverNeitherLosesNorDuplicatesADelivery(isDoneBefore: Bool) throws {
        let harness = OwnerHarness(slots: 8)
        let id = try #require(try harness.submit(Self.makeSpec()).first)
        harness.reportOutcome(try #require(harness.runTurn().starts.first).attempt, .completed([0x31]))
        harness.commitPendingEntries()
        if isDoneBefore {
            harness.owner.createPendingWebhookTasks(at: harness.now)
            harness.commitPendingEntries()
        }
        let copy = try #require(harness.copy(of: Sample.ledger))
        let successor = OwnerHarness(slots: 8)
        successor.stepDown()
        successor.install(view: 2, term: 2, copy: copy)
        for _ in 0..<3 {
            successor.commitPendingEntries()
            Self.runTurn(successor)
        }
        let deliveries = Self.deliveries(successor)
        #expect(deliveries.map(\.id) == [successor.owner.task(id)?.deliveryID])
        #expect(deliveries.first?.status == .processing)
        #expect(successor.owner.firstInvariantViolation() == nil)
        // After the registry is flushed, outcomes are written to it again, but the webhook is not sent again.
        successor.markOutcomeStored(id)
        successor.owner.queueOutcomesForRegistryRewrite()
        successor.commitPendingEntries()
        Self.runTurn(successor)
        #expect(Self.deliveries(successor).count == 1)
    }

    @Test func uncommittedDeliveryOfADeposedPrimaryIsNotAdopted() throws {
        let harness = OwnerHarness(slots: 8)
        let id = try #require(try harness.submit(Self.makeSpec()).first)
        let attempt = try #require(harness.runTurn().starts.first).attempt
        let before = try #require(harness.copy(of: Sample.ledger))
        harness.reportOutcome(attempt, .completed([0x31]))
        harness.commitPendingEntries()
        harness.owner.createPendingWebhookTasks(at: harness.now)
        let tail = try #require(harness.copy(of: Sample.ledger)?.entries(afterSequence: before.last.sequence))
        #expect(tail.contains { if case .callbackCreated = $0.event { true } else { false } })
        let successor = OwnerHarness(slots: 8)
        successor.stepDown()
        successor.install(view: 2, term: 2, copy: before)
        successor.adopt(tail)
        #expect(successor.status(id) == .completed)
        #expect(Self.deliveries(successor).isEmpty)
        successor.commitPendingEntries()
        Self.runTurn(successor)
        #expect(Self.deliveries(successor).map(\.id) == [successor.owner.task(id)?.deliveryID])
    }

    @Test func deliveryStartsOnlyAfterItsEntryIsCommitted() throws {
        let harness = OwnerHarness(slots: 8, secondaries: [Sample.replica("b")])
        harness.install(view: 2)
        _ = try harness.submit(Self.makeSpec())
        harness.reportOutcome(try #require(harness.runTurn().starts.first).attempt, .completed([0x31]))
        harness.commitPendingEntries()
        harness.install(view: 3, secondaries: [Sample.replica("b")])
        #expect(Self.runTurn(harness).isEmpty, "the secondary has not acknowledged")
        #expect(Self.deliveries(harness).first?.status == .processing)
        harness.install(view: 4)
        #expect(harness.runTurn().starts.map(\.spec.type) == [TaskSpec.deliveryType])
    }

    @Test func outcomeIsNotEvictedBeforeItsDeliveryIsCreated() throws {
        let harness = OwnerHarness(slots: 8, hasRegistry: false)
        var spec = Self.makeSpec()
        spec.resultTTL = 1
        let id = try #require(try harness.submit(spec).first)
        harness.reportOutcome(try #require(harness.runTurn().starts.first).attempt, .completed([0x31]))
        harness.commitPendingEntries()
        let late = Timestamp(milliseconds: 1_000_000)
        harness.owner.evictExpiredOutcomes(wallClock: late)
        #expect(harness.owner.task(id) != nil)
        Self.runTurn(harness)
        harness.owner.evictExpiredOutcomes(wallClock: late)
        #expect(harness.owner.task(id) == nil)
        #expect(Self.deliveries(harness).count == 1, "the callback carries the outcome that it reports")
    }

    @Test func workflowCreatesOneDeliveryWhenItCompletes() throws {
        let harness = OwnerHarness(slots: 8)
        let ids = harness.owner.makeTaskIDs(for: Sample.ledger, count: 2, microsecondsSinceEpoch: 1)
        var root = TaskSpec(type: "workflow")
        root.workflow = WorkflowPart(workflow: ids[0], ref: "", role: .root(WorkflowPlan()))
        root.callbackURL = Self.url
        var step = TaskSpec(type: "t")
        step.workflow = WorkflowPart(workflow: ids[0], ref: "a", role: .step)
        _ = try harness.owner.submit([root, step], ids: ids, requestID: 1, at: harness.now, microsecondsSinceEpoch: 1)
        harness.reportOutcome(try #require(harness.runTurn().starts.first).attempt, .completed([0x31]))
        for _ in 0..<3 {
            harness.commitPendingEntries()
            harness.owner.advanceWorkflows(at: harness.now, timestamp: Sample.timestamp, microsecondsSince1970: 2)
        }
        harness.commitPendingEntries()
        Self.runTurn(harness)
        let messages = Self.deliveries(harness)
        #expect(messages.count == 1)
        #expect(Self.payloadText(messages.first).contains("\"type\":\"workflow.completed\""))
    }

    @Test func deliveryIDIsDerivedFromTheTaskRunAndEndTime() {
        let id = TaskID(high: 0x0199_0000_0000_7000, low: 1 << 63 | 3 << 42 | 77)
        let at = Timestamp(milliseconds: 1_700_000_000_123)
        let created = TaskID(after: id, run: 1, endedAt: at)
        #expect(created == TaskID(after: id, run: 1, endedAt: at))
        #expect(created.createdAt == at && created.ledgerTag == id.ledgerTag)
        #expect(created.high >> 12 & 0xF == 7 && created.low >> 62 == 2, "a version 7 UUID")
        #expect(created != TaskID(after: id, run: 2, endedAt: at))
        #expect(created != TaskID(after: TaskID(high: id.high, low: id.low + 1), run: 1, endedAt: at))
        #expect(TaskID(after: id, run: 1, endedAt: Timestamp(milliseconds: -5)).createdAt.milliseconds == 0)
    }
}
