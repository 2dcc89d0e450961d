public import ApusPrimitives

extension FencingToken {
    /// Returns the attempt number that handlers, events and traces show. A token counts all leases of its run, but a lease
    /// that was returned unstarted passes its number on to the next one.
    ///
    /// A lease that may have started keeps its number, so that a handler that crashes at once sees the number increase.
    func attemptNumber(afterReturnedLeases count: UInt32) -> UInt32 { attempt > count ? attempt - count : attempt }
}

extension TaskRecord {
    /// Returns the number of the current attempt, or of one in the history.
    public func attemptNumber(of token: FencingToken) -> UInt32 {
        token.attemptNumber(afterReturnedLeases: returnedLeases(before: token))
    }

    func returnedLeases(before token: FencingToken?) -> UInt32 {
        guard let token else { return 0 }
        return history.entries.last { $0.token == token }?.returnedLeases ?? returnedLeases
    }
}

extension Assignment {
    public var attemptNumber: UInt32 {
        token.attemptNumber(afterReturnedLeases: max(returnedLeases, wasReturnedUnstarted ? 1 : 0))
    }
}
