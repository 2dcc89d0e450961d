public import ApusPrimitives

/// A node that moves a damaged journal aside by itself increments its store ID. An empty directory and an operator's
/// repair get a random ID. Peers can thus tell from the ID alone whether an operator has accepted the loss of the store.
extension StoreID {
    /// The number of consecutive repairs that `isReplacementAfterDamage` recognizes.
    private static let recognizedRepairs: UInt64 = 1024

    public var replacementAfterDamage: StoreID { StoreID(rawValue &+ 1) }

    func isReplacementAfterDamage(of store: StoreID) -> Bool {
        (1...Self.recognizedRepairs).contains(rawValue &- store.rawValue)
    }
}
