import ApusPrimitives
import Testing

@testable import ApusTaskLedger

/// Tests when a primary commits entries, what it sends to each follower, and when it requests a learner's promotion. An
/// entry commits once all listed replicas have it (rule R2), and its effects wait for the commit (rule R5).
@Suite struct LedgerPrimaryTests {
    static let (a, b) = (Sample.replica("a"), Sample.replica("b"))

    var primary = LedgerPrimary<Int>(LedgerCopy(id: Sample.ledger), term: Term(1), viewNumber: 1)
    var effects: [ReplicationEffect] = []
    /// The replicas on the remote nodes.
    var replicas: [NodeName: Replica] = [:]

    mutating func appendEntries(_ count: Int = 1, payload: Int = 0) {
        for _ in 0..<count {
            let next = primary.copy.last.sequence + 1
            primary.append(Sample.entry(1, next, payload: payload).event, then: Int(next))
        }
    }

    /// Delivers requests and replies until none remain, and returns the effects that are not addressed to replicas.
    mutating func exchangeMessages(with names: [NodeName]) -> [ReplicationEffect] {
        var others: [ReplicationEffect] = []
        flushPrimary(names.contains)
        while !effects.isEmpty {
            let effect = effects.removeFirst()
            switch effect {
            case .append(let request, let holder, let epoch):
                deliverReply(holder, epoch) { $0.handle(request) }
            case .copy(let request, let holder, let epoch):
                deliverReply(holder, epoch) { $0.handle(request) }
            case .requestPromotion, .promotionFailed, .unreachable:
                others.append(effect)
            }
            flushPrimary(names.contains)
        }
        return others
    }

    mutating func flushPrimary(_ isLinked: (NodeName) -> Bool = { _ in true }) {
        var parts = 1
        primary.replicateNewEntries(isConnected: isLinked, copyChunkBudget: &parts, into: &effects)
    }

    private mutating func deliverReply(
        _ holder: StoreHolder, _ epoch: UInt32, _ handle: (inout Replica) -> ReplicaReply
    ) {
        let reply = handle(&replicas[holder.name, default: Replica(id: Sample.ledger)])
        _ = primary.handleReply(reply, from: holder.name, epoch: epoch, at: .zero, into: &effects)
    }

    @Test mutating func entriesCommitImmediatelyWithoutSecondaries() {
        appendEntries(2)
        #expect(primary.commitWithInstantSync() == [1, 2])
        #expect(primary.commitWithInstantSync() == [])
    }

    @Test mutating func entryCommitsOnlyWhenEveryListedSecondaryHasIt() {
        primary.install(viewNumber: 2, secondaries: [Self.a, Self.b])
        appendEntries(3)
        #expect(primary.commitWithInstantSync() == [])
        _ = exchangeMessages(with: [Self.a.name])
        #expect(primary.commitWithInstantSync() == [])
        _ = exchangeMessages(with: [Self.b.name])
        #expect(primary.commitWithInstantSync() == [1, 2, 3])
        #expect(primary.committed == 3)
        appendEntries()
        _ = exchangeMessages(with: [Self.a.name])
        #expect(primary.commitWithInstantSync() == [])
        primary.install(viewNumber: 3, secondaries: [Self.a])
        #expect(primary.commitWithInstantSync() == [4], "only a view releases a secondary")
    }

    @Test mutating func caughtUpLearnerIsProposedForPromotionAndRequiredForCommits() {
        appendEntries(3)
        #expect(primary.commitWithInstantSync() == [1, 2, 3])
        primary.addLearner(Self.a)
        let promotions = exchangeMessages(with: [Self.a.name])
        guard case .requestPromotion(_, _, Self.a, view: 1)? = promotions.first, promotions.count == 1 else {
            Issue.record("\(promotions)")
            return
        }
        appendEntries()
        #expect(primary.commitWithInstantSync() == [], "the replica is required as soon as it is requested")
        _ = exchangeMessages(with: [Self.a.name])
        #expect(primary.commitWithInstantSync() == [4])
    }

    /// More entries are committed before each of the learner's replies arrives.
    @Test mutating func learnerPromotionIsRequestedUnderContinuousLoad() throws {
        primary.addLearner(Self.a)
        appendEntries()
        #expect(primary.commitWithInstantSync() == [1])
        var rounds = 0
        while !effects.contains(where: { if case .requestPromotion = $0 { true } else { false } }) {
            rounds += 1
            try #require(rounds < 9)
            flushPrimary()
            let requests = effects
            effects = []
            appendEntries()
            _ = primary.commitWithInstantSync()
            for case .append(let request, let holder, let epoch) in requests {
                deliverReply(holder, epoch) { $0.handle(request) }
            }
        }
        // A learner that becomes unreachable before its promotion is requested does not block commits.
        var other = self
        other.primary.install(viewNumber: 2, secondaries: [])
        other.primary.addLearner(Self.b)
        other.appendEntries()
        _ = other.primary.commitWithInstantSync()
        other.primary.handleLinkDown(Self.b.name, at: .zero)
        other.appendEntries()
        #expect(other.primary.commitWithInstantSync().last == Int(other.primary.copy.last.sequence))
    }

    @Test mutating func learnerIsDroppedIfTheNextViewDoesNotListIt() {
        primary.addLearner(Self.a)
        _ = exchangeMessages(with: [Self.a.name])
        appendEntries()
        #expect(primary.commitWithInstantSync() == [])
        primary.install(viewNumber: 2, secondaries: [])
        #expect(primary.commitWithInstantSync() == [1])
        #expect(primary.learner == nil, "the learner must be chosen again, or every view would request it")
    }

    /// Entries from earlier terms may already be committed, so a learner that lacks them must not be promoted.
    @Test mutating func learnerIsNotPromotedUntilItHasAllInheritedEntries() {
        var copy = LedgerCopy(id: Sample.ledger)
        for sequence in 1...3 as ClosedRange<UInt64> { copy.apply(Sample.entry(1, sequence)) }
        primary = LedgerPrimary<Int>(copy, term: Term(2), viewNumber: 5)
        primary.install(viewNumber: 5, secondaries: [Self.b])
        primary.addLearner(Self.a)
        flushPrimary { $0 == Self.a.name }
        _ = primary.handleReply(
            .mismatch(last: Sample.position(1, 2), tail: [], isComplete: true), from: Self.a.name,
            epoch: primary.followers[1].epoch, at: .zero,
            into: &effects)
        primary.retryLearnerPromotions(into: &effects)
        #expect(!effects.contains { if case .requestPromotion = $0 { true } else { false } })
        replicas[Self.a.name] = Replica(LedgerCopyTests.makeCopy([Sample.entry(1, 1), Sample.entry(1, 2)]))
        effects = []
        primary.handleLinkDown(Self.a.name, at: .zero)
        let promotions = exchangeMessages(with: [Self.a.name])
        #expect(promotions.contains { if case .requestPromotion = $0 { true } else { false } })
        #expect(replicas[Self.a.name]?.copy.last == Sample.position(1, 3))
    }

    @Test mutating func replicationWindowLimitsRequestsInFlight() {
        primary.install(viewNumber: 2, secondaries: [Self.a])
        _ = exchangeMessages(with: [Self.a.name])
        appendEntries(3 * Limits.replicationWindow, payload: Bound.append.bytes)
        flushPrimary()
        #expect(effects.count == Limits.replicationWindow)
        flushPrimary()
        #expect(effects.count == Limits.replicationWindow)
        _ = exchangeMessages(with: [Self.a.name])
        #expect(primary.commitWithInstantSync().count == 3 * Limits.replicationWindow)
    }

    @Test mutating func aLateReplyToARemovedSecondaryDoesNotCountForTheLearnerOnItsNode() {
        primary.install(viewNumber: 2, secondaries: [Self.a])
        flushPrimary()
        let epoch = primary.followers[0].epoch
        primary.install(viewNumber: 3, secondaries: [])
        primary.addLearner(Self.a)
        flushPrimary()
        _ = primary.handleReply(.held(.start), from: Self.a.name, epoch: epoch, at: .zero, into: &effects)
        #expect(primary.followers[0].requestsInFlight == 1)
    }

    @Test mutating func aLearnerThatAnswersOnlyProbesIsDroppedAndAvoided() {
        appendEntries()
        primary.addLearner(Self.a)
        for _ in 0..<2 {
            flushPrimary()
            deliverReply(Self.a, primary.followers[0].epoch) { _ in .mismatch(last: .start, tail: [], isComplete: true)
            }
            flushPrimary()
            primary.handleRequestFailure(to: Self.a.name, epoch: primary.followers[0].epoch, at: .zero)
        }
        primary.enforceFollowerTimeouts(at: .zero, isConnected: { _ in true }, into: &effects)
        #expect(primary.learner == nil && primary.slowSecondaries.isAvoided(Self.a.name, at: .zero))
        #expect(!primary.slowSecondaries.isAvoided(Self.a.name, at: .zero + Limits.failedReplicaCooldown))
    }

    @Test mutating func repliesFromABrokenLinkAreIgnored() {
        primary.install(viewNumber: 2, secondaries: [Self.a])
        _ = exchangeMessages(with: [Self.a.name])
        appendEntries()
        flushPrimary()
        effects = []
        primary.handleLinkDown(Self.a.name, at: .zero)
        _ = primary.handleReply(.held(Sample.position(1, 1)), from: Self.a.name, epoch: 0, at: .zero, into: &effects)
        #expect(primary.commitWithInstantSync() == [])
        _ = exchangeMessages(with: [Self.a.name])
        #expect(primary.commitWithInstantSync() == [1])
    }

    @Test mutating func fullCopyCompletesDespiteNewEntriesAndBrokenLinks() {
        for cut in 0..<12 {
            var test = LedgerPrimaryTests()
            test.appendEntries(20, payload: 100_000)
            test.replicas[Self.a.name] = Replica(LedgerCopyTests.makeCopy([Sample.entry(1, 1), Sample.entry(7, 2)]))
            test.primary = LedgerPrimary<Int>(test.primary.copy, term: Term(8), viewNumber: 1)
            test.primary.install(viewNumber: 1, secondaries: [Self.a])
            test.flushPrimary()
            // Each new copy gets a higher number, which all of its chunks share.
            var number: UInt64 = 0
            for step in 0..<40 where !test.effects.isEmpty {
                let effect = test.effects.removeFirst()
                if step == cut {
                    test.effects = []
                    test.primary.handleLinkDown(Self.a.name, at: .zero)
                } else if case .append(let request, let holder, let epoch) = effect {
                    test.deliverReply(holder, epoch) { $0.handle(request) }
                } else if case .copy(let request, let holder, let epoch) = effect {
                    #expect(request.isFirst ? request.number > number : request.number == number)
                    number = request.number
                    test.deliverReply(holder, epoch) { $0.handle(request) }
                }
                if step.isMultiple(of: 2) {
                    let next = test.primary.copy.last.sequence + 1
                    test.primary.append(Sample.entry(1, next).event, then: Int(next))
                }
                test.flushPrimary()
            }
            _ = test.exchangeMessages(with: [Self.a.name])
            _ = test.primary.commitWithInstantSync()
            #expect(test.primary.committed == test.primary.copy.last.sequence, "interrupted at \(cut)")
            let tasks = test.replicas[Self.a.name]?.copy.state.sortedIDs.map(\.low)
            let differing = test.primary.copy.state.sortedIDs.filter {
                test.replicas[Self.a.name]?.copy.state[$0] != test.primary.copy.state[$0]
            }
            #expect(differing.map(\.low) == [], "interrupted at \(cut)")
            #expect(tasks == test.primary.copy.state.sortedIDs.map(\.low), "interrupted at \(cut)")
            #expect(test.replicas[Self.a.name]?.copy.last == test.primary.copy.last)
        }
    }

    @Test mutating func divergentEntriesOfASecondaryAreOfferedForAdoption() {
        primary.install(viewNumber: 2, secondaries: [Self.a])
        appendEntries(2)
        flushPrimary()
        let tail = [Sample.entry(7, 9)]
        let action = primary.handleReply(
            .mismatch(last: Sample.position(7, 9), tail: tail, isComplete: true), from: Self.a.name,
            epoch: primary.followers[0].epoch,
            at: .zero,
            into: &effects)
        guard case .adopt(tail) = action else {
            Issue.record("\(action)")
            return
        }
    }

    /// A secondary that is still the primary in an earlier view must not depose its successor.
    @Test mutating func onlyAHigherTermDeposesThePrimary() {
        primary.install(viewNumber: 2, secondaries: [Self.a])
        appendEntries()
        for (term, isSealed) in [(1, false), (2, true)] as [(UInt64, Bool)] {
            effects = []
            flushPrimary()
            guard case .append(_, _, let epoch)? = effects.first else {
                Issue.record("\(effects)")
                return
            }
            let action = primary.handleReply(
                .sealed(Term(term)), from: Self.a.name, epoch: epoch, at: .zero, into: &effects)
            if case .sealed(Term(2)) = action { #expect(isSealed) } else { #expect(!isSealed) }
        }
    }

    @Test mutating func aSecondaryThatNeverLearnsOfItsSuccessorIsReported() {
        primary.install(viewNumber: 2, secondaries: [Self.a])
        appendEntries()
        let late = Instant.zero + Limits.replicaTimeout * 2
        for now in [.zero, late] {
            effects = []
            flushPrimary()
            #expect(effects.count == 1)
            for case .append(_, _, let epoch) in effects {
                _ = primary.handleReply(.sealed(Term(1)), from: Self.a.name, epoch: epoch, at: now, into: &effects)
            }
        }
        primary.enforceFollowerTimeouts(at: late, isConnected: { _ in false }, into: &effects)
        #expect(effects.contains { if case .unreachable(_, _, Self.a, view: 2) = $0 { true } else { false } })
    }

    @Test mutating func disconnectedSecondaryAndLearnerAreReportedAfterTheTimeout() {
        primary.install(viewNumber: 2, secondaries: [Self.a])
        _ = exchangeMessages(with: [Self.a.name])
        primary.addLearner(Self.b)
        _ = exchangeMessages(with: [Self.a.name, Self.b.name])
        primary.handleLinkDown(Self.a.name, at: .zero)
        primary.handleLinkDown(Self.b.name, at: .zero)
        effects = []
        let deadline = Instant.zero + Limits.replicaTimeout
        primary.enforceFollowerTimeouts(at: deadline, isConnected: { _ in false }, into: &effects)
        #expect(effects.count == 1, "only the request is repeated: \(effects)")
        effects = []
        primary.enforceFollowerTimeouts(at: deadline + .nanoseconds(1), isConnected: { _ in false }, into: &effects)
        #expect(effects.contains { if case .unreachable(_, _, Self.a, view: 2) = $0 { true } else { false } })
        #expect(effects.contains { if case .promotionFailed(_, _, Self.b, view: 2) = $0 { true } else { false } })
        appendEntries()
        #expect(primary.commitWithInstantSync() == [], "both replicas are required until a later view")
    }

    /// The link is up but the replica does not respond, for example because its disk is full. A primary that was paused
    /// sees overdue requests just before their replies arrive, so it checks several times before reporting.
    @Test mutating func unresponsiveSecondaryIsReportedOnlyAfterSeveralChecks() {
        primary.install(viewNumber: 2, secondaries: [Self.a])
        _ = exchangeMessages(with: [Self.a.name])
        appendEntries()
        flushPrimary()
        effects = []
        #expect(primary.commitWithInstantSync() == [])
        let late = Instant.zero + Limits.replicaTimeout + .nanoseconds(1)
        for now in [.zero, late, late] {
            primary.enforceFollowerTimeouts(at: now, isConnected: { _ in true }, into: &effects)
            #expect(effects.isEmpty, "\(effects)")
        }
        primary.enforceFollowerTimeouts(at: late, isConnected: { _ in true }, into: &effects)
        #expect(effects.contains { if case .unreachable(_, _, Self.a, view: 2) = $0 { true } else { false } })
    }

    @Test mutating func silentSecondaryIsToleratedWhileThePrimarysOwnDiskIsStalledAndShortlyAfter() {
        primary.install(viewNumber: 2, secondaries: [Self.a])
        _ = exchangeMessages(with: [Self.a.name])
        appendEntries()
        flushPrimary()
        effects = []
        for second in 0...15 {
            #expect(effects.isEmpty, "before second \(second)")
            primary.enforceFollowerTimeouts(at: .zero + .seconds(second), isConnected: { _ in true }, into: &effects)
            if second == 10 { _ = primary.commitWithInstantSync() }
        }
        #expect(effects.count == 1)
    }

    @Test mutating func primaryIsIdleOnlyWhenAllFollowersAreCaughtUp() {
        let isLinked: (NodeName) -> Bool = { $0 == Self.a.name }
        #expect(primary.isIdle(isConnected: isLinked))
        primary.install(viewNumber: 2, secondaries: [Self.a])
        #expect(!primary.isIdle(isConnected: isLinked), "the replica's position is unknown")
        _ = exchangeMessages(with: [Self.a.name])
        _ = primary.commitWithInstantSync()
        #expect(primary.isIdle(isConnected: isLinked))
        #expect(!primary.isIdle { _ in false }, "a lost link must be detected")
        appendEntries()
        #expect(!primary.isIdle(isConnected: isLinked))
        _ = exchangeMessages(with: [Self.a.name])
        #expect(!primary.isIdle(isConnected: isLinked), "an effect is waiting for the commit")
        _ = primary.commitWithInstantSync()
        #expect(primary.isIdle(isConnected: isLinked))
        primary.addLearner(Self.b)
        #expect(!primary.isIdle(isConnected: isLinked))
    }

    @Test mutating func congestionClearsWhenEntriesCommit() {
        primary.install(viewNumber: 2, secondaries: [Self.a])
        appendEntries(65, payload: 1 << 20)
        #expect(primary.isCongested)
        _ = exchangeMessages(with: [Self.a.name])
        _ = primary.commitWithInstantSync()
        #expect(!primary.isCongested)
    }
}

extension LedgerPrimaryTests {
    /// A replica loses acknowledged entries if its disk is rolled back, or if power fails before a sync.
    @Test mutating func secondaryThatLostEntriesIsReportedAndRejoinsAsALearner() throws {
        primary.install(viewNumber: 2, secondaries: [Self.a])
        appendEntries(3)
        _ = exchangeMessages(with: [Self.a.name])
        #expect(primary.commitWithInstantSync() == [1, 2, 3])
        primary.handleLinkDown(Self.a.name, at: .zero)
        var truncated = Replica(id: Sample.ledger)
        _ = truncated.handle(
            AppendRequest(
                ledger: Sample.ledger, term: Term(1), previous: .start, entries: [Sample.entry(1, 1)], committed: 1,
                offerAfter: 0))
        replicas[Self.a.name] = truncated
        let reports = exchangeMessages(with: [Self.a.name])
        guard case .unreachable(_, _, Self.a, view: 2)? = reports.first, reports.count == 1 else {
            Issue.record("\(reports)")
            return
        }
        #expect(replicas[Self.a.name]?.copy.last.sequence == 3, "the replica still receives its missing entries")
        // Once removed and caught up, the replica is the preferred candidate, and is promoted like any other learner.
        primary.install(viewNumber: 3, secondaries: [])
        #expect(primary.removedSecondaries == [Self.a])
        primary.addLearner(Self.a)
        let promotions = exchangeMessages(with: [Self.a.name])
        guard case .requestPromotion(_, _, Self.a, view: 3)? = promotions.first else {
            Issue.record("\(promotions)")
            return
        }
        primary.install(viewNumber: 4, secondaries: [Self.a])
        #expect(primary.removedSecondaries.isEmpty)
    }

    /// The next view was decided before the report reached the voters, so it still lists the replica.
    @Test mutating func secondaryThatLostEntriesIsReportedInEachViewUntilItCatchesUp() {
        primary.install(viewNumber: 2, secondaries: [Self.a])
        appendEntries(3)
        _ = exchangeMessages(with: [Self.a.name])
        #expect(primary.commitWithInstantSync() == [1, 2, 3])
        primary.handleLinkDown(Self.a.name, at: .zero)
        replicas[Self.a.name] = Replica(id: Sample.ledger)
        flushPrimary()
        guard case .append(let request, let holder, let epoch)? = effects.first else {
            Issue.record("\(effects)")
            return
        }
        effects = []
        deliverReply(holder, epoch) { $0.handle(request) }
        func unreachableReportCount(inView view: UInt64) -> Int {
            effects.count { if case .unreachable(_, _, Self.a, view: view) = $0 { true } else { false } }
        }
        #expect(unreachableReportCount(inView: 2) == 1)
        primary.install(viewNumber: 3, secondaries: [Self.a])
        primary.enforceFollowerTimeouts(at: .zero, isConnected: { _ in true }, into: &effects)
        #expect(unreachableReportCount(inView: 3) == 1)
        effects = []
        _ = exchangeMessages(with: [Self.a.name])
        primary.enforceFollowerTimeouts(at: .zero, isConnected: { _ in true }, into: &effects)
        #expect(unreachableReportCount(inView: 3) == 0, "the replica has caught up")
    }
}
