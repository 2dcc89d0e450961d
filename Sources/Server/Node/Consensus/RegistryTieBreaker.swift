import ApusPrimitives
import ApusRegistry
import ApusViews

/// Uses the registry as the tiebreaker of a two-voter cluster, by driving the `TieBreaker` state machine for
/// `ViewDriver`.
final class RegistryTieBreaker {
    private let node: NodeContext
    private var machine: TieBreaker
    private var isRegistryConnected = false
    private var isStopped = false
    /// The number of the last view for which this node logged that it lost the tiebreak. Nil if it has logged no loss.
    private var lastLoggedLostClaim: UInt64?

    init(_ node: NodeContext, seed: UInt64) {
        self.node = node
        machine = TieBreaker(node.name, seed: seed)
    }

    var nextDeadline: Instant? { machine.nextDeadline }

    /// The state of the tiebreaker's markers, which are random Redis keys that reveal whether Redis has lost data.
    /// `available` is the marker that the next view can use, or nil if there is none. `isLost` is true if the current
    /// view's marker is missing or Redis is unreachable.
    var marker: (available: UInt64?, isLost: Bool) { (machine.availableMarker(at: node.now), machine.isMarkerLost) }

    func stop() { isStopped = true }

    /// Passes a change in the registry's connection or contents to the tiebreaker.
    func handleRegistryEvent(_ event: RegistryEvent) {
        switch event {
        case .connected(let isFresh):
            guard isFresh || !isRegistryConnected else { return }
            isRegistryConnected = true
            handle(.connected(isFresh: isFresh))
        case .shardDisconnected: break
        case .emptied:
            isRegistryConnected = true
            handle(.connected(isFresh: true))
        case .disconnected:
            guard isRegistryConnected else { return }
            isRegistryConnected = false
            handle(.disconnected)
        }
    }

    /// Polls the registry's connection state, in case an event was missed.
    func pollRegistryConnectionState() {
        let isConnected = node.registry.storesResults && node.registry.isConnected
        guard isConnected != isRegistryConnected else { return }
        isRegistryConnected = isConnected
        handle(isConnected ? .connected(isFresh: false) : .disconnected)
    }

    func handle(_ event: TieBreaker.Event) {
        guard !isStopped, node.registry.storesResults else { return }
        var effects: [TieBreaker.Effect] = []
        machine.handle(event, at: node.now, into: &effects)
        for effect in effects {
            switch effect {
            case .query(let query):
                node.registry.claimTiebreak(viewNumber: query.key, by: query.name, ttl: query.ttl) { [self] result in
                    handleClaimResponse(to: query, result: result)
                }
            case .granted(let number):
                node.logger.warning(
                    "won the Redis tiebreaker; continuing without the other node", metadata: ["view": "\(number)"])
                node.views.onLoop { $0.handle(.claimGranted(number: number)) }
            case .taken(let number, let name):
                // Log a lost tiebreak only once per view, because this node keeps retrying the tiebreak in Redis.
                guard lastLoggedLostClaim != number else { break }
                lastLoggedLostClaim = number
                node.logger.warning(
                    "the other node won the Redis tiebreaker; this node waits until it can reach that node again",
                    metadata: ["view": "\(number)", "node": "\(name)"])
            case .changed:
                node.views.onLoop { $0.planNextViewIfNeeded() }
            }
        }
        node.views.onLoop { $0.setAlarmForNextDeadline() }
    }

    private func handleClaimResponse(to query: TieBreaker.Query, result: Result<NodeName, RegistryError>) {
        switch result {
        case .success(let name):
            handle(.queryCompleted(query, name))
        case .failure(let error):
            node.ignore(
                "\(error)", at: .registry, effect: "the tiebreaker is unavailable until Redis responds",
                raisesWarning: false)
            handle(.queryCompleted(query, nil))
        }
    }
}
