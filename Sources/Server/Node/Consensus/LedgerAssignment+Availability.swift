import ApusViews

extension LedgerAssignment {
    /// Returns whether the ledger's primary is a member of `view` and still has the data store that holds the ledger.
    /// False if `view` is nil.
    func isAvailable(in view: View?) -> Bool { view?.member(primary.name)?.replica == primary }
}
