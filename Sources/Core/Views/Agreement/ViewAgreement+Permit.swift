import ApusPrimitives

extension ViewAgreement {
    /// Returns this voter's reply to a node's request for the permit to start tasks.
    ///
    /// The reply uses the in-memory voter record. A view that this voter has accepted therefore affects permits at
    /// once, before the vote is written to disk and sent.
    public func permitReply(to request: PermitRequest) -> PermitReply {
        PermitReply(
            number: request.number, disk: myself.profile.disk, verdict: PermitPolicy.verdict(on: request, given: record)
        )
    }
}
