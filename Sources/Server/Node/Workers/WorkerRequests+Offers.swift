import ApusEventLoop
import ApusPeers
import ApusPrimitives
import ApusService
import ApusTaskLedger

/// Selects the best ready tasks in the cluster for a worker that polls this node. This extension fetches each owner's
/// list of ready tasks (its offers), and `OfferBook` selects among them.
extension WorkerRequests {
    /// A worker's request that is waiting for task owners to list their ready tasks.
    struct OfferWait {
        let interest: OfferInterest
        var awaited: Set<NodeName>  // Bound: at most one entry per member.
        let continuation: CheckedContinuation<Void, Never>
        let timer: any ScheduledAction
    }

    /// Selects the best ready tasks for a worker, grouped by the owners from which to lease them.
    ///
    /// - Returns: the selections, and whether they end early because an owner must list more of its tasks first.
    func selectTasksByOwner(upTo wantedCount: Int, for request: LeaseRequest, with interest: OfferInterest) async -> (
        selections: [OfferBook.Selection], isTruncated: Bool
    ) {
        createOrRenewOfferBook(for: interest)
        for _ in 0..<Limits.offerRounds {
            if hasLocalTask(for: request.worker, with: interest) {
                offerBooks.modifyValue(of: interest) { $0.markOwnerHasTasks(node.name) }
            }
            await refreshOffers(wantedCount: wantedCount + request.prefetch, for: interest)
            var selections: [OfferBook.Selection] = []
            var needsOffers = false
            offerBooks.modifyValue(of: interest) {
                selections = $0.selectTasks(count: wantedCount, prefetch: request.prefetch, at: node.now)
                needsOffers = $0.needsPoll
            }
            // The worker is about to wait for another owner, and must not wait for its delayed outcomes afterwards.
            if selections.contains(where: { $0.owner != node.name }) {
                node.queue.onLoop { $0.commitDelayedEntries() }
            }
            if !selections.isEmpty || !needsOffers { return (selections, needsOffers) }
        }
        return ([], false)
    }

    func hasLocalTask(for worker: NodeName, with interest: OfferInterest) -> Bool {
        node.queue.onLoop { $0.workers.notifier.hasTask(for: worker, with: interest, on: $0) }
    }

    func hasOffers(for interest: OfferInterest) -> Bool {
        offerBooks.value(of: interest, at: node.now)?.hasOffers == true
    }

    /// Updates the cache of ready tasks with an owner's response to the lease request for `selection`. `grant` is nil
    /// if the owner did not respond.
    func recordLeaseResponse(to selection: OfferBook.Selection, for interest: OfferInterest, grant: WorkerGrant?) {
        var hasOffers = false
        offerBooks.modifyValue(of: interest) {
            $0.applyLeaseResponse(
                for: selection, leasedCount: grant?.assignments.count, newOffers: grant?.offers, at: node.now)
            hasOffers = $0.hasOffers
        }
        // A notification wakes only one worker, so pass it on while tasks remain.
        if hasOffers, grant?.assignments.isEmpty == false { wakeNextWorker(for: interest) }
    }

    // MARK: Owners

    private func createOrRenewOfferBook(for interest: OfferInterest) {
        guard offerBooks.value(of: interest, at: node.now) == nil else {
            return offerBooks.resetExpiry(of: interest, at: node.now)
        }
        var book = OfferBook(at: node.name)
        book.setOwners(Set(node.view?.ledgers.map(\.primary.name) ?? []), queueWeights: queueWeights)
        offerBooks.set(interest, to: book, at: node.now)
    }

    /// Copies the task owners and queue weights of the current view into every cache of ready tasks. Also discards the
    /// subscriptions, which an owner that has restarted no longer knows.
    func applyCurrentViewToOfferBooks() {
        guard let view = node.view else { return }
        let (owners, queueWeights) = (Set(view.ledgers.map(\.primary.name)), queueWeights)
        modifyOfferBooks { _, book in
            book.setOwners(owners, queueWeights: queueWeights)
            book.setSubscribed(false, toOwners: Array(owners), at: node.now)
        }
    }

    func modifyOfferBooks(_ change: (OfferInterest, inout OfferBook) -> Void) {
        for interest in offerBooks.unexpiredKeys(at: node.now) {
            offerBooks.modifyValue(of: interest) { change(interest, &$0) }
        }
    }

    /// The weight of each queue whose weight is not 1. A queue's weight determines its share of the task starts.
    var queueWeights: [String: UInt16] {
        let queues = node.view?.settings.queues ?? []
        return Dictionary(uniqueKeysWithValues: queues.lazy.filter { $0.weight != 1 }.map { ($0.name, $0.weight) })
    }

    // MARK: Fetching offers

    private func offerTimeout(for owner: NodeName) -> Duration {
        Limits.offerTimeout + node.links.roundTripTimes.requestLatencyAllowance(to: owner)
    }

    /// Requests new lists of ready tasks from the owners. Returns once the owners that `OfferBook` chose to wait for
    /// have responded or timed out.
    private func refreshOffers(wantedCount: Int, for interest: OfferInterest) async {
        var (ownersToQuery, offers, awaited): ([NodeName], Int, Set<NodeName>) = ([], 0, [])
        offerBooks.modifyValue(of: interest) {
            (ownersToQuery, offers, awaited) = $0.startPollingOwners(
                wantedTaskCount: wantedCount, at: node.now, responseTimeout: offerTimeout(for:))
        }
        guard !ownersToQuery.isEmpty || !awaited.isEmpty else { return }
        let offersRequest = WorkerLeaseRequest(
            worker: node.name, leaseMilliseconds: 0, taskTypes: interest.types, queues: interest.queues,
            offerLimit: offers)
        for name in ownersToQuery {
            guard let owner = node.nodeID(named: name) else {
                recordOffersAndWakeWaiters(.failure(.unknownPeer), from: name, for: interest)
                continue
            }
            node.rpc.call(.acquireLeases, offersRequest, at: owner, within: Limits.ownerLeaseTimeout) {
                [self] response in
                recordOffersAndWakeWaiters(response, from: name, for: interest)
            }
        }
        // Wait only for the owners whose requests are still in flight. If this node is one of the owners, its request
        // has already completed synchronously.
        offerBooks.modifyValue(of: interest) { book in awaited = awaited.filter(book.isPollInFlight) }
        guard let longest = awaited.map(offerTimeout(for:)).max(), !isStopped else { return }
        await withCheckedContinuation { continuation in
            lastOfferWaitNumber += 1
            let number = lastOfferWaitNumber
            let timer = node.scheduler.schedule(after: longest) { [self] in
                resumeRequestWaitingForOffers(waitNumber: number)
            }
            offerWaits[number] = OfferWait(
                interest: interest, awaited: awaited, continuation: continuation, timer: timer)
        }
    }

    private func recordOffersAndWakeWaiters(
        _ response: Result<WorkerGrant, PeerError>, from owner: NodeName, for interest: OfferInterest
    ) {
        // Dropped: the RPC error; the owner is recorded as unresponsive and is queried again later.
        let grant = try? response.get()
        var hasNewOffers = false
        offerBooks.modifyValue(of: interest) {
            hasNewOffers = $0.applyPollResult(grant?.offers, fromOwner: owner, at: node.now)
        }
        var isAwaited = false
        for number in offerWaits.keys.indexSorted() where offerWaits[number]?.interest == interest {
            isAwaited = offerWaits[number]?.awaited.remove(owner) != nil || isAwaited
            if offerWaits[number]?.awaited.isEmpty == true { resumeRequestWaitingForOffers(waitNumber: number) }
        }
        // The owner has new ready tasks, and no lease request was waiting for this response. Wake an idle worker, so
        // that it leases the tasks.
        if hasNewOffers, !isAwaited { wakeNextWorker(for: interest) }
    }

    private func resumeRequestWaitingForOffers(waitNumber number: UInt64) {
        guard let offerWait = offerWaits.removeValue(forKey: number) else { return }
        offerWait.timer.cancel()
        offerWait.continuation.resume()
    }
}

extension Limits {
    /// How long a worker's request waits for an owner to list its ready tasks, excluding the network round trip.
    static let offerTimeout = Duration.milliseconds(50)
    /// The maximum number of times that a node fetches the owners' ready tasks while it selects tasks for one worker
    /// request.
    static let offerRounds = 4
    /// The maximum number of ready-task caches (`OfferBook`) on one node. Each distinct set of task types and queues
    /// needs one cache.
    static let offerBooks = 256
    static let offerBookAge = Duration.seconds(60)
}
