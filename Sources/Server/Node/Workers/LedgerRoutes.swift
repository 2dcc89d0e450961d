import ApusPrimitives
import ApusViews

/// Items that belong to ledgers, grouped by where a request about them must go.
struct LedgerRoutes<Item> {
    /// The items of each primary, sorted by its name.
    private(set) var byOwner: [(owner: NodeName, items: [Item])] = []
    /// The items whose ledger was deleted, which happens only when it has no unfinished tasks.
    private(set) var deleted: [Item] = []
    /// The items whose ledger is newer than the view. Nothing is known about them yet.
    private(set) var unknown: [Item] = []

    init(_ items: [Item], in view: View?, ledger: (Item) -> LedgerID) {
        guard let view else {
            unknown = items
            return
        }
        for item in items {
            let id = ledger(item)
            guard let owner = view.ledger(id)?.primary.name else {
                if id < view.nextLedger { deleted.append(item) } else { unknown.append(item) }
                continue
            }
            if let index = byOwner.firstIndex(where: { $0.owner == owner }) {
                byOwner[index].items.append(item)
            } else {
                byOwner.insert((owner, [item]), at: byOwner.firstIndex { $0.owner > owner } ?? byOwner.count)
            }
        }
    }
}
