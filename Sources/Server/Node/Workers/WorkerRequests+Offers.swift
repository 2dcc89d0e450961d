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
    struct Inquiry {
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
    func choose(_ wanted: Int, of owner: NodeName? = nil, for interest: OfferInterest, isExpecting: Bool) async
        -> [OfferBook.Portion]
    {
        openBook(interest)
        for _ in 0..<Limits.offerRounds {
            await ask(wanted, for: interest, isExpecting)
            var portions: [OfferBook.Portion] = []
            var hasQuestions = false
            books.change(interest) {
                portions = $0.choose(wanted, of: owner, at: node.now)
                hasQuestions = $0.hasQuestions
            }
            if !portions.isEmpty || !hasQuestions { return portions }
        }
        return []
    }

    /// An owner was visited for what was chosen; nil: it has not answered.
    func visited(_ portion: OfferBook.Portion, for interest: OfferInterest, _ grant: WorkerGrant?) {
        books.change(interest) {
            $0.visited(portion, given: grant?.assignments.count, grant?.offers, at: node.now)
        }
    }

    /// Owners that tell of no tasks, and are asked for them one after the other.
    func muteOwners(for interest: OfferInterest) -> [NodeName] { books.value(of: interest, at: node.now)?.mute ?? [] }

    // MARK: Owners

    private func openBook(_ interest: OfferInterest) {
        guard books.value(of: interest, at: node.now) == nil else { return books.renew(interest, at: node.now) }
        books.set(interest, to: OfferBook(at: node.name), at: node.now)
        updateBooks()
    }

    /// Owners and queues are as the view has them.
    func updateBooks() {
        guard let view = node.view else { return }
        let (owners, shares) = (Set(view.ledgers.map(\.primary.name)), shares)
        for (interest, _) in books.all(at: node.now) { books.change(interest) { $0.setOwners(owners, shares: shares) } }
    }

    /// Of the starts, by queue, where it is not 1.
    var shares: [String: UInt16] {
        let queues = node.view?.settings.queues ?? []
        return Dictionary(uniqueKeysWithValues: queues.lazy.filter { $0.weight != 1 }.map { ($0.name, $0.weight) })
    }

    func noteCall(for types: Set<String>, by owner: NodeName) {
        for (interest, _) in books.all(at: node.now) where interest.types.contains(where: types.contains) {
            books.change(interest) { $0.called(by: owner) }
        }
    }

    // MARK: Questions

    private func patience(with owner: NodeName) -> Duration {
        Limits.offerPatience + node.distances.allowance(to: owner)
    }

    /// Returns when all have answered that are worth waiting for.
    private func ask(_ wanted: Int, for interest: OfferInterest, _ isExpecting: Bool) async {
        var (asked, offers, awaited): ([NodeName], Int, Set<NodeName>) = ([], 0, [])
        books.change(interest) {
            (asked, offers, awaited) = $0.questions(
                for: wanted, at: node.now, isExpecting: isExpecting, patience: patience(with:))
        }
        let visit = WorkerVisit(
            worker: node.name, silence: 0, taskTypes: interest.types, queues: interest.queues, offers: offers)
        for name in asked {
            guard let owner = node.process(name) else {
                heard(.failure(.unknownPeer), from: name, for: interest)
                continue
            }
            node.call(.visit, visit, at: owner, within: Limits.visitPatience) { [self] answer in
                onLoop { $0.heard(answer, from: name, for: interest) }
            }
        }
        // This node has answered already.
        books.change(interest) { book in awaited = awaited.filter(book.isAsked) }
        guard let longest = awaited.map(patience(with:)).max(), !isStopped else { return }
        await withCheckedContinuation { continuation in
            lastInquiry += 1
            let number = lastInquiry
            let timer = node.scheduler.schedule(after: longest) { [self] in onLoop { $0.endInquiry(number) } }
            inquiries[number] = Inquiry(
                interest: interest, awaited: awaited, continuation: continuation, timer: timer)
        }
    }

    private func heard(_ answer: Result<WorkerGrant, PeerError>, from owner: NodeName, for interest: OfferInterest) {
        // Dropped: who does not answer is not waited for, and asked again.
        let grant = try? answer.get()
        var isNews = false
        books.change(interest) {
            isNews = $0.heard(grant?.offers, hasAnswered: grant != nil, from: owner, at: node.now)
        }
        var isAwaited = false
        for number in inquiries.keys.sorted() where inquiries[number]?.interest == interest {
            isAwaited = inquiries[number]?.awaited.remove(owner) != nil || isAwaited
            if inquiries[number]?.awaited.isEmpty == true { endInquiry(number) }
        }
        // Somebody who did not wait for this answer may wait for a call.
        if isNews, !isAwaited { wakeFirst(of: Set(interest.types)) }
    }

    private func endInquiry(_ number: UInt64) {
        guard let inquiry = inquiries.removeValue(forKey: number) else { return }
        inquiry.timer.cancel()
        inquiry.continuation.resume()
    }
}

extension Limits {
    /// An owner that does not answer for longer is not waited for. The way there and back is added to it.
    static let offerPatience = Duration.milliseconds(50)
    /// How often owners are asked for one choice.
    static let offerRounds = 4
    /// Sets of types and queues that workers at one node take.
    static let offerBooks = 256
    static let offerBookAge = Duration.seconds(60)
}
