import ApusEventLoop
import ApusPeers
import ApusPrimitives
import ApusTaskLedger

/// The task types and queues that a worker serves. Workers with the same interest share one `OfferBook` of ready tasks.
struct OfferInterest: Hashable, Sendable {
    let types: [String]
    let queues: [String]

    init(types: [String], queues: [String]) {
        self.types = types.sorted()
        self.queues = queues.sorted()
    }
}

/// Selects the best ready tasks in the cluster for a worker that polls this node. `OfferBook` makes the selection, and
/// this extension fetches the owners' offers.
extension WorkerRequests {
    /// A worker's request that is waiting for offers from owners.
    struct OfferWait {
        let interest: OfferInterest
        var awaited: Set<NodeName>  // Bound: one entry per member.
        let continuation: CheckedContinuation<Void, Never>
        let timer: any ScheduledAction
    }

    /// Selects the best ready tasks for a worker, grouped by the owners from which to lease them.
    ///
    /// - Parameters:
    ///   - owner: if set, the selection stops before the first task of any other owner.
    ///   - hasWaited: whether the worker has already waited for a wakeup in this poll.
    func selectTasksByOwner(_ wanted: Int, of owner: NodeName? = nil, for interest: OfferInterest, hasWaited: Bool)
        async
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

    /// Updates the offer book with an owner's response to the lease request for `portion`. `grant` is nil if the owner
    /// did not respond.
    func recordGrant(_ portion: OfferBook.Selection, for interest: OfferInterest, _ grant: WorkerGrant?) {
        offerBooks.update(interest) {
            $0.handleLeaseResponse(portion, leasedCount: grant?.assignments.count, grant?.offers, at: node.now)
        }
    }

    /// Returns the owners that send no offers, from which tasks must be requested one owner at a time.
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

    /// Updates the owners and queue weights of all offer books from the current view.
    func updateOfferBooks() {
        guard let view = node.view else { return }
        let (owners, queueWeights) = (Set(view.ledgers.map(\.primary.name)), queueWeights)
        for (interest, _) in offerBooks.unexpiredEntries(at: node.now) {
            offerBooks.update(interest) { $0.setOwners(owners, shares: queueWeights) }
        }
    }

    /// The weight of each queue whose weight is not 1. A queue's weight determines its share of the task starts.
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

    // MARK: Fetching offers

    private func offerTimeout(for owner: NodeName) -> Duration {
        Limits.offerTimeout + node.links.roundTripTimes.requestLatencyAllowance(to: owner)
    }

    /// Requests new offers from the owners, and returns once all owners worth waiting for have responded or timed out.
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
            node.rpc.call(.acquireLeases, offersRequest, at: owner, within: Limits.ownerLeaseTimeout) {
                [self] response in
                onLoop { $0.handleOffers(response, from: name, for: interest) }
            }
        }
        // The call to this node itself has already completed, so do not wait for it.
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
        // Dropped: an owner that fails to respond is not waited for, and is queried again later.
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
        // No request was waiting for these offers, but a worker may be waiting for a wakeup.
        if hasNewOffers, !isAwaited { wakeLongestWaitingWorker(for: Set(interest.types)) }
    }

    private func finishOfferWait(_ number: UInt64) {
        guard let offerWait = offerWaits.removeValue(forKey: number) else { return }
        offerWait.timer.cancel()
        offerWait.continuation.resume()
    }
}

extension Limits {
    /// How long a worker waits for an owner's offers, excluding the network round trip.
    static let offerTimeout = Duration.milliseconds(50)
    /// The maximum number of rounds of offer requests for one selection.
    static let offerRounds = 4
    /// The maximum number of offer books on one node. Each distinct set of task types and queues needs one book.
    static let offerBooks = 256
    static let offerBookAge = Duration.seconds(60)
}
