import ApusPrimitives
import ApusRegistry
import ApusViews

/// Uses the registry as the tiebreaker of a two-voter cluster.
extension ViewDriver {
    /// Passes a change in the registry's connection or contents to the tiebreaker.
    func handleRegistryEvent(_ event: RegistryEvent) {
        switch event {
        case .connected(let isFresh):
            guard isFresh || !isRegistryConnected else { return }
            isRegistryConnected = true
            handleTieBreakerEvent(.connected(isFresh: isFresh))
        case .emptied:
            isRegistryConnected = true
            handleTieBreakerEvent(.connected(isFresh: true))
        case .disconnected:
            guard isRegistryConnected else { return }
            isRegistryConnected = false
            handleTieBreakerEvent(.disconnected)
        }
    }

    /// Polls the registry's connection state, in case an event was missed.
    func syncRegistryState() {
        let isConnected = node.registry.storesResults && node.registry.isConnected
        guard isConnected != isRegistryConnected else { return }
        isRegistryConnected = isConnected
        handleTieBreakerEvent(isConnected ? .connected(isFresh: false) : .disconnected)
    }

    func handleTieBreakerEvent(_ event: TieBreaker.Event) {
        guard !isStopped, node.registry.storesResults else { return }
        var effects: [TieBreaker.Effect] = []
        tieBreaker.handle(event, at: node.now, into: &effects)
        for effect in effects {
            switch effect {
            case .query(let query):
                node.registry.claimView(query.key, by: query.name, ttl: query.ttl) { [self] result in
                    handleClaimResponse(query, result)
                }
            case .granted(let number):
                node.logger.warning(
                    "won the Redis tiebreaker; continuing without the other node", metadata: ["view": "\(number)"])
                handle(.claimGranted(number: number))
            case .taken(let number, let name):
                // The claim is retried repeatedly, so log the loss only once.
                guard lastLoggedLostClaim != number else { break }
                lastLoggedLostClaim = number
                node.logger.warning(
                    "the other node won the Redis tiebreaker; this node waits until it can reach that node again",
                    metadata: ["view": "\(number)", "node": "\(name)"])
            case .changed:
                replan()
            }
        }
        setTimer()
    }

    private func handleClaimResponse(_ query: TieBreaker.Query, _ result: Result<NodeName, RegistryError>) {
        switch result {
        case .success(let name):
            handleTieBreakerEvent(.queryCompleted(query, name))
        case .failure(let error):
            node.ignore(
                "\(error)", at: .registry, "the tiebreaker is unavailable until Redis responds", raisesWarning: false)
            handleTieBreakerEvent(.queryCompleted(query, nil))
        }
    }
}
