public import ApusTaskLedger

/// The lease of the running task that made the current request, from the header `Apus-Caller-Lease`.
///
/// Limits on a backlog do not apply to what a running task submits, because that task could otherwise never finish. The
/// node verifies the lease only when such a limit would reject a submission.
public enum CallerLease {
    public static let headerName = "Apus-Caller-Lease"

    @TaskLocal public static var current: WorkerLease?
}
