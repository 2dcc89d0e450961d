import ApusEventLoop
import ApusPeers
import ApusPrimitives
import ApusTaskLedger

/// What workers take: those that take the same share what this node knows of ready tasks.
struct OfferInterest: Hashable, Sendable {
    let types: [String]
    let queues: [String]

    init(types: [String], queues: [String]) {
        self.types = types.sorted()
        self.queues = queues.sorted()
    }
}

/// Which ready tasks of the cluster come first for a worker at this node. `OfferBook` decides; here owners are asked.
extension WorkerRequests {
    /// A worker that waits for answers.
    struct OfferWait {
        let interest: OfferInterest
        var awaited: Set<NodeName>  // Bound: members.
        let continuation: CheckedContinuation<Void, Never>
        let timer: any ScheduledAction
    }

    /// Whom to visit for the best tasks, and which these are.
    ///
    /// - Parameters:
    ///   - owner: see `OfferBook.choose`.
    ///   - isExpecting: the worker has waited here for a call.
    func choosePortions(_ wanted: Int, of owner: NodeName? = nil, for interest: OfferInterest, hasWaited: Bool) async
        -> [OfferBook.Selection]
    {
        ensureOfferBook(interest)
        for _ in 0..<Limits.offerRounds {
            await refreshOffers(wanted, for: interest, hasWaited)
            var portions: [OfferBook.Selection] = []
            var needsOffers = false
            offerBooks.update(interest) {
                portions = $0.selectTasks(wanted, of: owner, at: node.now)
                needsOffers = $0.needsPoll
            }
            if !portions.isEmpty || !needsOffers { return portions }
        }
        return []
    }

    /// An owner was visited for what was chosen; nil: it has not answered.
    func recordGrant(_ portion: OfferBook.Selection, for interest: OfferInterest, _ grant: WorkerGrant?) {
        offerBooks.update(interest) {
            $0.handleLeaseResponse(portion, leasedCount: grant?.assignments.count, grant?.offers, at: node.now)
        }
    }

    /// Owners that tell of no tasks, and are asked for them one after the other.
    func ownersWithoutOffers(for interest: OfferInterest) -> [NodeName] {
        offerBooks.value(of: interest, at: node.now)?.ownersWithoutOfferSupport ?? []
    }

    // MARK: Owners

    private func ensureOfferBook(_ interest: OfferInterest) {
        guard offerBooks.value(of: interest, at: node.now) == nil else {
            return offerBooks.renew(interest, at: node.now)
        }
        offerBooks.set(interest, to: OfferBook(at: node.name), at: node.now)
        updateOfferBooks()
    }

    /// Owners and queues are as the view has them.
    func updateOfferBooks() {
        guard let view = node.view else { return }
        let (owners, queueWeights) = (Set(view.ledgers.map(\.primary.name)), queueWeights)
        for (interest, _) in offerBooks.unexpiredEntries(at: node.now) {
            offerBooks.update(interest) { $0.setOwners(owners, shares: queueWeights) }
        }
    }

    /// Of the starts, by queue, where it is not 1.
    var queueWeights: [String: UInt16] {
        let queues = node.view?.settings.queues ?? []
        return Dictionary(uniqueKeysWithValues: queues.lazy.filter { $0.weight != 1 }.map { ($0.name, $0.weight) })
    }

    func recordWakeup(for types: Set<String>, from owner: NodeName) {
        for (interest, _) in offerBooks.unexpiredEntries(at: node.now)
        where interest.types.contains(where: types.contains) {
            offerBooks.update(interest) { $0.handleNewTasksNotice(from: owner) }
        }
    }

    // MARK: Questions

    private func offerTimeout(for owner: NodeName) -> Duration {
        Limits.offerTimeout + node.roundTripTimes.allowance(to: owner)
    }

    /// Returns when all have answered that are worth waiting for.
    private func refreshOffers(_ wanted: Int, for interest: OfferInterest, _ hasWaited: Bool) async {
        var (ownersToQuery, offers, awaited): ([NodeName], Int, Set<NodeName>) = ([], 0, [])
        offerBooks.update(interest) {
            (ownersToQuery, offers, awaited) = $0.ownersToPoll(
                for: wanted, at: node.now, expectsNotices: hasWaited, timeout: offerTimeout(for:))
        }
        let offersRequest = WorkerLeaseRequest(
            worker: node.name, leaseMilliseconds: 0, taskTypes: interest.types, queues: interest.queues,
            offerLimit: offers)
        for name in ownersToQuery {
            guard let owner = node.nodeID(named: name) else {
                handleOffers(.failure(.unknownPeer), from: name, for: interest)
                continue
            }
            node.call(.acquireLeases, offersRequest, at: owner, within: Limits.ownerLeaseTimeout) { [self] response in
                onLoop { $0.handleOffers(response, from: name, for: interest) }
            }
        }
        // This node has answered already.
        offerBooks.update(interest) { book in awaited = awaited.filter(book.isPollInFlight) }
        guard let longest = awaited.map(offerTimeout(for:)).max(), !isStopped else { return }
        await withCheckedContinuation { continuation in
            lastOfferWaitNumber += 1
            let number = lastOfferWaitNumber
            let timer = node.scheduler.schedule(after: longest) { [self] in onLoop { $0.finishOfferWait(number) } }
            offerWaits[number] = OfferWait(
                interest: interest, awaited: awaited, continuation: continuation, timer: timer)
        }
    }

    private func handleOffers(
        _ response: Result<WorkerGrant, PeerError>, from owner: NodeName, for interest: OfferInterest
    ) {
        // Dropped: who does not answer is not waited for, and asked again.
        let grant = try? response.get()
        var hasNewOffers = false
        offerBooks.update(interest) {
            hasNewOffers = $0.handlePollResult(grant?.offers, hasResponded: grant != nil, from: owner, at: node.now)
        }
        var isAwaited = false
        for number in offerWaits.keys.sorted() where offerWaits[number]?.interest == interest {
            isAwaited = offerWaits[number]?.awaited.remove(owner) != nil || isAwaited
            if offerWaits[number]?.awaited.isEmpty == true { finishOfferWait(number) }
        }
        // Somebody who did not wait for this answer may wait for a call.
        if hasNewOffers, !isAwaited { wakeLongestWaitingWorker(for: Set(interest.types)) }
    }

    private func finishOfferWait(_ number: UInt64) {
        guard let offerWait = offerWaits.removeValue(forKey: number) else { return }
        offerWait.timer.cancel()
        offerWait.continuation.resume()
    }
}

extension Limits {
    /// An owner that does not answer for longer is not waited for. The way there and back is added to it.
    static let offerTimeout = Duration.milliseconds(50)
    /// How often owners are asked for one choice.
    static let offerRounds = 4
    /// Sets of types and queues that workers at one node take.
    static let offerBooks = 256
    static let offerBookAge = Duration.seconds(60)
}
