import ApusPrimitives

/// This node's knowledge of which peers are alive, and which voters have provably exited.
struct VoterLiveness: Sendable {
    private var peers: [NodeName: ViewAgreement.Peer] = [:]  // Bound: one entry per member that gossip knows.
    /// For each voter, the newest process generation (which increases with each restart) that this node has seen.
    private var newestSeen: [StoreHolder: Generation] = [:]  // Bound: one entry per voter.
    /// For each voter, the newest of its processes that is known to have exited. Only exits confirmed by this node's
    /// own machine count.
    private var newestExited: [StoreHolder: Generation] = [:]  // Bound: one entry per voter.

    /// The peer according to gossip, or nil if gossip does not know the name.
    subscript(name: NodeName) -> ViewAgreement.Peer? { peers[name] }

    /// Replaces the known peers, and records the generation and any confirmed exit of each peer that is in `voters`.
    mutating func updatePeers(_ knownPeers: [ViewAgreement.Peer], voters: [StoreHolder]) {
        peers = Dictionary(knownPeers.map { ($0.name, $0) }, uniquingKeysWith: { $1 })
        for peer in knownPeers where voters.contains(peer.voter) {
            recordGeneration(peer.id.generation, of: peer.voter)
            guard peer.hasLocalExitProof else { continue }
            newestExited[peer.voter] = max(newestExited[peer.voter] ?? peer.id.generation, peer.id.generation)
        }
    }

    mutating func recordGeneration(_ generation: Generation, of voter: StoreHolder) {
        newestSeen[voter] = max(newestSeen[voter] ?? generation, generation)
    }

    /// Drops the generations of nodes that are no longer voters.
    mutating func removeGenerations(exceptFor voters: [StoreHolder]) {
        newestSeen = newestSeen.filter { voters.contains($0.key) }
        newestExited = newestExited.filter { voters.contains($0.key) }
    }

    /// Returns whether the voter's newest known process has provably exited. An exit of a process older than the
    /// generation that `view` lists does not count.
    func hasProvablyExited(_ voter: StoreHolder, in view: View) -> Bool {
        guard let exited = newestExited[voter], let listed = view.member(voter.name)?.id.generation else {
            return false
        }
        return exited >= max(newestSeen[voter] ?? listed, listed)
    }

    /// Returns whether the voter is alive with its listed disk according to gossip. A voter that gossip does not know
    /// counts as alive.
    func isPresumedAlive(_ voter: StoreHolder) -> Bool {
        guard let peer = peers[voter.name] else { return true }
        return peer.isAlive && peer.voter == voter
    }
}
