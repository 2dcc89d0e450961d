import ApusPrimitives
import ApusRegistry
import ApusViews

/// The registry, where two voters need it.
extension ViewDriver {
    /// The registry's connection has changed, or its store: of the events of `Registry`.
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

    /// In case that nobody has said so.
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
                // It is asked again and again; once is enough to say.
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
