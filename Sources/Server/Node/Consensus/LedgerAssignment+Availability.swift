import ApusPrimitives
import ApusViews

extension LedgerAssignment {
    /// Returns whether the ledger's primary is a member of `view` and still has the data store that holds the ledger.
    /// False if `view` is nil.
    func isAvailable(in view: View?) -> Bool { view?.isAvailable(self) ?? false }

    /// Returns why the ledger's tasks are unavailable and what the operator can do, or nil if they are available.
    func unavailabilityWarning(in view: View) -> String? {
        guard !isAvailable(in: view) else { return nil }
        func names(_ holders: [StoreHolder]) -> String {
            holders.map(\.name.rawValue).indexSorted().joined(separator: ", ")
        }
        let down = replicas.filter { view.member($0.name) == nil }
        let restarted = replicas.filter { view.member($0.name)?.replica == $0 }
        let cause =
            if !restarted.isEmpty {
                "their replica on \(names(restarted)) has restarted and may be incomplete"
            } else if down.isEmpty {
                "all their replicas were damaged"
            } else {
                "all their replicas are down"
            }
        let remedy =
            down.isEmpty
            ? ""
            : "restart \(names(down)) with \(down.count == 1 ? "its data directory" : "their data directories"), or "
        return "tasks accepted by \(founder.name) are unavailable, because \(cause) (ledger \(id)); \(remedy)"
            + "run `apus recover --give-up` to see how to continue without the missing data"
    }
}
