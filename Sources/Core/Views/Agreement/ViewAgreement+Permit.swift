import ApusPrimitives

extension ViewAgreement {
    /// Returns this voter's reply to a permit request, based on the in-memory record. An accepted view takes effect
    /// here before it is durable, and so before the vote for that view is sent.
    public func permitReply(to request: PermitRequest) -> PermitReply {
        PermitReply(
            number: request.number, disk: myself.profile.disk, verdict: PermitPolicy.verdict(on: request, by: record))
    }
}
