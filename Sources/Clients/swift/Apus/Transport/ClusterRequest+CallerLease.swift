extension ClusterRequest {
    /// The lease of the attempt whose handler is running in the current Swift task.
    @TaskLocal static var callerLease: String?

    /// This request with the lease of the calling handler, if any. A full queue then accepts the handler's submissions,
    /// without which it could never drain.
    package var identifyingCaller: ClusterRequest {
        guard let lease = Self.callerLease, method == "POST", !path.hasPrefix("/api/leases") else { return self }
        var request = self
        request.headers["Apus-Caller-Lease"] = lease
        return request
    }
}
