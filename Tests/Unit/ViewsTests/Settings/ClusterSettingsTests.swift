import ApusPrimitives
import ApusViews
import Testing

/// Tests changes to the cluster settings.
@Suite struct ClusterSettingsTests {
    private let view = makeView(
        "abc", voters: "abc", ledgers: [ledger(1, "a", "b"), ledger(2, "b", "c"), ledger(3, "c", "a")])
    private let allAlive = observations(alive: "abc")

    private func queueChange(_ id: UInt64, view: UInt64 = 5, _ queue: String, _ fields: QueueField...) -> SettingsChange
    {
        SettingsChange(id: id, view: view, operation: .queue(queue, fields))
    }

    private func nextView(after view: View, _ changes: [SettingsChange]) -> View? {
        var observed = allAlive
        observed.changes = changes
        return ViewPlanner.nextView(after: view, given: observed)
    }

    @Test func changeIsAppliedOnceAndRecordedInTheNextView() throws {
        let changes = [queueChange(7, "mail", .isPaused(true), .weight(3))]
        let made = try #require(nextView(after: view, changes))
        try made.validate(after: view)
        var mail = QueueSettings(name: "mail")
        mail.isPaused = true
        mail.weight = 3
        #expect(made.settings.queues == [mail])
        #expect(made.settings.applied == [AppliedChange(id: 7)])
        #expect(made.digest != view.digest)
        #expect(nextView(after: made, changes) == nil, "a repeated change is not applied again")
    }

    @Test(arguments: [4, 6] as [UInt64]) func changeForAnotherViewIsIgnored(named: UInt64) {
        #expect(nextView(after: view, [queueChange(7, view: named, "mail", .isPaused(true))]) == nil)
    }

    @Test func concurrentChangesAreAppliedInADeterministicOrder() throws {
        let changes = [
            queueChange(3, "mail", .weight(3)), queueChange(1, "mail", .timeout(500)),
            queueChange(9, "mail", .weight(9)),
            queueChange(2, "a", .maxLength(10)), queueChange(9, "mail", .weight(9)),
        ]
        let made = try #require(nextView(after: view, changes))
        #expect(made == nextView(after: view, changes.reversed()))
        var (a, mail) = (QueueSettings(name: "a"), QueueSettings(name: "mail"))
        a.maxLength = 10
        mail.timeout = 500
        mail.weight = 9
        #expect(made.settings.queues == [a, mail])
        #expect(made.settings.applied.map(\.id) == [1, 2, 3, 9])
    }

    @Test func queueResetToDefaultsIsRemovedFromTheSettings() throws {
        let set = try #require(
            nextView(
                after: view,
                [
                    queueChange(
                        1, "mail", .isPaused(true), .maxLength(1), .maxRetries(2),
                        .retry(RetryPolicy(maxRetries: 0, backoff: .fixed)), .timeout(3), .weight(4), .rate(5),
                        .concurrency(6), .maxBytes(7))
                ]))
        #expect(set.settings.queueSettings(named: "mail") != QueueSettings(name: "mail"))
        let reset = try #require(
            nextView(
                after: set,
                [
                    queueChange(
                        2, view: 6, "mail", .isPaused(false), .maxLength(nil), .maxRetries(nil), .retry(nil),
                        .timeout(nil), .weight(nil), .rate(nil), .concurrency(nil), .maxBytes(nil))
                ]))
        #expect(reset.settings.queues == [])
        #expect(reset.settings.applied.map(\.id) == [1, 2])
    }

    @Test(arguments: [
        [QueueField.weight(0)], [.weight(1001)], [.rate(0)], [.rate(1_000_000_001)], [.concurrency(0)],
        [.maxBytes(1 << 50 + 1)],
        [.maxRetries(101)], [.timeout(86_400_001)],
        [.retry(RetryPolicy(maxRetries: 1))], [.isPaused(true), .weight(0)],
    ]) func changeWithAnOutOfRangeFieldIsRejectedEntirely(fields: [QueueField]) throws {
        let made = try #require(
            nextView(after: view, [SettingsChange(id: 1, view: 5, operation: .queue("mail", fields))]))
        #expect(made.settings.queues == [])
        #expect(made.settings.applied == [AppliedChange(id: 1, rejection: .invalid)])
    }

    @Test func configuredQueuesAndRecordedChangesAreLimitedInNumber() throws {
        var latest = view
        for number in 0..<UInt64(Limits.configuredQueues + 1) where number.isMultiple(of: 64) {
            let changes = (number..<min(number + 64, UInt64(Limits.configuredQueues + 1))).map { id in
                queueChange(id, view: latest.number, "q\(id)", .isPaused(true))
            }
            latest = try #require(nextView(after: latest, changes))
            try latest.validate()
        }
        #expect(latest.settings.queues.count == Limits.configuredQueues)
        #expect(latest.settings.applied.count == Limits.appliedChanges)
        #expect(latest.settings.applied.last == AppliedChange(id: 1000, rejection: .tooManyQueues))
        let known = try #require(
            nextView(after: latest, [queueChange(5000, view: latest.number, "q7", .isPaused(false))]))
        #expect(known.settings.queues.count == Limits.configuredQueues - 1)
    }

    @Test func changesPerViewAreLimited() throws {
        let changes = (0..<UInt64(Limits.changesPerView + 1)).map { queueChange($0, "q", .weight(UInt16($0 + 2))) }
        let made = try #require(nextView(after: view, changes))
        #expect(made.settings.applied.count == Limits.changesPerView)
        #expect(made.settings.queueSettings(named: "q").weight == UInt16(Limits.changesPerView + 1))
    }

    @Test func forcedViewKeepsTheSettings() throws {
        let paused = try #require(nextView(after: view, [queueChange(1, "mail", .isPaused(true))]))
        let forced = try #require(
            ViewPlanner.recoveryView(after: paused, given: observations(alive: "a"), randomSalt: 3))
        #expect(forced.settings == paused.settings)
    }

    @Test func viewWithInvalidSettingsIsRejected() throws {
        func isRejected(_ change: (inout ClusterSettings) -> Void) -> Bool {
            var bad = view
            change(&bad.settings)
            do throws(ViewError) {
                try bad.validate()
                return false
            } catch {
                return true
            }
        }
        func pausedQueue(_ name: String) -> QueueSettings {
            var queue = QueueSettings(name: name)
            queue.isPaused = true
            return queue
        }
        #expect(!isRejected { $0.queues = [pausedQueue("a"), pausedQueue("b")] })
        #expect(isRejected { $0.queues = [pausedQueue("b"), pausedQueue("a")] })
        #expect(isRejected { $0.queues = [pausedQueue("a"), pausedQueue("a")] })
        #expect(isRejected { $0.queues = [pausedQueue("A b")] })
        #expect(isRejected { $0.queues = [QueueSettings(name: "a")] })
        #expect(isRejected { $0.applied = Array(repeating: AppliedChange(id: 1), count: Limits.appliedChanges + 1) })
        #expect(isRejected { $0.copies = 0 })
    }

    // MARK: Subscriptions

    private func makeSubscription(_ name: String, _ pattern: String = "a.#", bytes: Int = 20) throws -> Subscription {
        Subscription(
            name: name, pattern: try #require(TopicPattern(pattern)), task: Array(repeating: 0x20, count: bytes))
    }

    @Test func subscriptionsCanBeCreatedUpdatedAndDeleted() throws {
        var settings = ClusterSettings()
        for name in ["mail", "audit", "stock"] {
            settings = try settings.applying(.subscribe(makeSubscription(name, "orders.*")), forViewNumber: 7)
        }
        #expect(settings.subscriptions.map(\.name) == ["audit", "mail", "stock"])
        settings = try settings.applying(.subscribe(makeSubscription("mail", "orders.#")), forViewNumber: 7)
        #expect(settings.subscriptions(matchingTopic: "orders").map(\.name) == ["mail"])
        #expect(settings.subscriptions(matchingTopic: "orders.paid").map(\.name) == ["audit", "mail", "stock"])
        settings = try settings.applying(.unsubscribe("mail"), forViewNumber: 7)
        #expect(settings.subscriptions(matchingTopic: "orders").isEmpty)
        #expect(try settings.applying(.unsubscribe("nobody"), forViewNumber: 7) == settings)
    }

    @Test func subscriptionsAreLimitedInNumberAndBytes() throws {
        var settings = ClusterSettings()
        for number in 0..<Limits.subscriptions {
            settings = try settings.applying(.subscribe(makeSubscription("s\(number)")), forViewNumber: 7)
        }
        let full = settings
        #expect(throws: SettingsRejection.tooManySubscriptions) {
            try full.applying(.subscribe(makeSubscription("another")), forViewNumber: 7)
        }
        #expect(
            try full.applying(.subscribe(makeSubscription("s7", "b")), forViewNumber: 7).subscriptions.count
                == Limits.subscriptions)
        var large = ClusterSettings()
        let fitting = Limits.subscriptionBytes / (Limits.subscribedTaskBytes + 32)
        for number in 0..<fitting {
            large = try large.applying(
                .subscribe(makeSubscription("s\(number)", bytes: Limits.subscribedTaskBytes)), forViewNumber: 7)
        }
        let most = large
        #expect(throws: SettingsRejection.tooManySubscriptions) {
            try most.applying(
                .subscribe(makeSubscription("another", bytes: Limits.subscribedTaskBytes)), forViewNumber: 7)
        }
        #expect(throws: SettingsRejection.invalid) {
            try ClusterSettings().applying(
                .subscribe(makeSubscription("big", bytes: Limits.subscribedTaskBytes + 1)), forViewNumber: 7)
        }
    }
}
