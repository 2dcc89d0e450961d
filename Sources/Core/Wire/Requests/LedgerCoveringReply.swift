public import ApusPrimitives

/// A response about many tasks that also lists the ledgers that the node searched.
///
/// A ledger can change owners while a request goes to all nodes, so that neither the old nor the new owner searches it.
/// The caller detects such a gap by comparing the covered ledgers with the view.
public protocol LedgerCoveringReply: Sendable {
    /// The ledgers that the node owned for the whole search.
    var covered: Set<LedgerID>? { get }
}

extension Codec {
    static var coveredLedgers: Codec<Set<LedgerID>> { ledgerID.set(upTo: Limits.ledgers, "ledgers") }
}
