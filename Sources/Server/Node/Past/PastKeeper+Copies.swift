import ApusHistory
import ApusPeers
import ApusPrimitives
import ApusViews
import ApusWire

/// Copies of the history. After each minute, and each view, a node asks others what they have, and fetches what it lacks.
///
/// | it fetches the sheets | from |
/// | --- | --- |
/// | of the owners whose tasks it has copies of | these |
/// | of its own name, as after the loss of its disk | those it shares a ledger with; once, all |
/// | of nodes that are no members | the same |
extension PastKeeper {
    struct Copying {
        fileprivate var isDue = false
        fileprivate var isUnderWay = false
        /// Processes that were asked once.
        fileprivate var met: Set<NodeID> = []  // Bound: members.
        /// The vocabulary that each process has reported.
        fileprivate var vocabularies: [NodeID: UInt64] = [:]  // Bound: members.
    }

    /// Whether a node can be asked about the past now. An earlier version would not even refuse, and the asker would wait.
    func canAsk(
        _ name: NodeName, vocabulary: UInt64 = Limits.vocabularyOfPast, _ done: @escaping @Sendable (Bool) -> Void
    ) {
        guard name != node.name else { return done(true) }
        guard let peer = node.peers[name], node.isReachable(peer) else { return done(false) }
        if let known = copying.vocabularies[peer] { return done(known >= vocabulary) }
        node.call(.status, (), at: peer, within: .seconds(2)) { [self] result in
            // Dropped: a node that does not answer is asked again, and others tell of its absence.
            if case .success(let status) = result {
                copying.vocabularies[peer] = status.vocabulary
            }
            done((copying.vocabularies[peer] ?? 0) >= vocabulary)
        }
    }

    func copySoon() {
        copying.isDue = true
        guard !copying.isUnderWay, !isStopped else { return }
        copying.isUnderWay = true
        _ = node.scheduler.schedule(after: Limits.historyCopyDelay) { [self] in
            copying.isDue = false
            let members = Set(node.view?.members.map(\.id) ?? []).subtracting([node.identity])
            copying.met.formIntersection(members)
            copying.vocabularies = copying.vocabularies.filter { members.contains($0.key) }
            let shared = node.view?.ledgers.filter { $0.isHeld(by: node.name) } ?? []
            let asked = members.filter { member in
                !copying.met.contains(member) || shared.contains { $0.isHeld(by: member.name) }
            }
            ask(asked.sorted()[...])
        }
    }

    /// One after the other, so that no sheet is fetched twice.
    private func ask(_ peers: ArraySlice<NodeID>) {
        guard !isStopped, let peer = peers.first, !node.ledgers.isFull else {
            copying.isUnderWay = false
            if copying.isDue { copySoon() }
            return
        }
        let next: @Sendable () -> Void = { [self] in ask(peers.dropFirst()) }
        canAsk(peer.name) { [self] in if $0 { compare(with: peer, then: next) } else { next() } }
    }

    private func compare(with peer: NodeID, then next: @escaping @Sendable () -> Void) {
        let now = node.timestamp
        let week = PastQuery(from: now - .seconds(3600 * (Limits.hoursOfQuarters - 1)), until: now, step: .hour)
        node.call(.sheets, week, at: peer, within: Limits.pastPatience) { [self] result in
            // Dropped: a node that does not answer is asked again within a minute, and others tell of its absence.
            guard case .success(let inventory) = result else { return next() }
            copying.met.insert(peer)
            mark(inventory.marks.all)
            let wanted = wanted(of: inventory.files, at: peer.name)
            work(in: .history, Self.uncopied) { [self] in
                try history.withLock { try $0.lacking(of: wanted) }
            } done: { [self] in
                fetch(($0 ?? [])[...], from: peer, then: next)
            }
        }
    }

    private func wanted(of files: [SheetFile], at peer: NodeName) -> [SheetFile] {
        guard let view = node.view else { return [] }
        var others = Set(view.members.map(\.id.name)).subtracting([node.name])
        if view.ledgers.contains(where: { $0.primary.name == peer && $0.isHeld(by: node.name) }) { others.remove(peer) }
        return files.filter { !others.contains($0.sheet.node) }
    }

    /// The newest first.
    private func fetch(_ files: ArraySlice<SheetFile>, from peer: NodeID, then next: @escaping @Sendable () -> Void) {
        guard !isStopped, let file = files.last else { return next() }
        node.call(.sheetPart, file, at: peer, within: Limits.pastPatience) { [self] result in
            guard let part = node.value(of: result, at: .question, Self.uncopied) else { return next() }
            work(in: .history, Self.uncopied) { [self] in
                try history.withLock { try $0.keep(part, after: file) }
            } done: { [self] isKept in
                guard let isKept else { return next() }
                let rest = SheetFile(file.sheet, isFolded: file.isFolded, size: file.size + part.bytes.count)
                let goesOn = isKept && part.bytes.count == Limits.sheetPartBytes && rest.size < Limits.historyBytes
                fetch(goesOn ? files.dropLast() + [rest] : files.dropLast(), from: peer, then: next)
            }
        }
    }

    private static let uncopied = "replication of the metrics history will be retried in a minute"

    /// Best effort: an answer is hidden if any node hides it.
    func tellOthers(_ purged: HiddenRuns) {
        for peer in node.peers.values.sorted() {
            canAsk(peer.name) { [node] isKeeper in
                guard isKeeper else { return }
                node.call(.hidden, Hiding(runs: purged, isNews: true), at: peer, within: Limits.pastPatience) { _ in
                    // Dropped: this node hides the tasks in any case.
                }
            }
        }
    }
}

extension Limits {
    /// The others have written their rows by then, and changes of the view have come to an end.
    fileprivate static let historyCopyDelay = Duration.seconds(1)
}
