import ApusPrimitives

extension ViewAgreement {
    /// Returns this voter's reply to a request for the permit to start tasks. The reply is based on the in-memory
    /// record, so an accepted view affects permits even before the vote for that view is durable and sent.
    public func permitReply(to request: PermitRequest) -> PermitReply {
        PermitReply(
            number: request.number, disk: myself.profile.disk, verdict: PermitPolicy.verdict(on: request, given: record)
        )
    }
}
