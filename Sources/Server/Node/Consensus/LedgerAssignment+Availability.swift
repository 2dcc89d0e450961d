import ApusViews

extension LedgerAssignment {
    /// Returns whether the ledger's primary is a member of `view` and still has the store that holds the ledger.
    func isAvailable(in view: View?) -> Bool { view?.member(primary.name)?.replica == primary }
}
