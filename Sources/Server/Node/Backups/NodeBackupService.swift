import ApusPrimitives
import ApusService
import ApusViews

/// Exports and restores backups. Both operations must reach every ledger without a view change in between. This file
/// holds the code that they share: the retry loop and the calls to the ledgers' primaries.
struct NodeBackupService: BackupService {
    let node: NodeContext

    /// The Unix epoch on this node's monotonic clock.
    var epoch: Instant { node.now - .milliseconds(node.timestamp.milliseconds) }

    /// Runs `operation` with the current view. If it throws `.unavailable`, retries with the latest view for up to
    /// `Limits.ownerRetryTimeout`.
    func withLatestViewRetrying<Value>(
        _ operation: (View) async throws(BackupFailure) -> Value
    ) async throws(BackupFailure) -> Value {
        let startedAt = node.now
        while true {
            guard let view = node.view else {
                throw .unavailable(
                    await node.healthService.notReadyReason() ?? "\(node.name) has not joined a cluster yet")
            }
            do {
                return try await operation(view)
            } catch {
                guard case .unavailable = error, node.now - startedAt < Limits.ownerRetryTimeout else { throw error }
            }
            await node.scheduler.sleep(for: Limits.lookupRetryDelay)
        }
    }

    /// Calls the primary of a ledger and returns its reply. Throws if the reply is nil, which means that the ledger is
    /// moving to another node.
    func callPrimaryRequiringReply<Request, Reply>(
        of ledger: LedgerAssignment, _ call: Call<Request, Reply?>, _ request: Request
    ) async throws(BackupFailure) -> Reply {
        guard let reply = try await callPrimary(of: ledger, call, request) else { throw .ledgerChanging(ledger) }
        return reply
    }

    func callPrimary<Request, Reply>(
        of ledger: LedgerAssignment, _ call: Call<Request, Reply>, _ request: Request
    ) async throws(BackupFailure) -> Reply {
        switch await node.rpc.call(call, request, at: ledger.primary.name, within: Limits.resultPartTimeout) {
        case .success(let reply): return reply
        case .failure(let error):
            throw .unavailable(
                "cannot reach \(ledger.primary.name), which owns some of the tasks (\(error.explanation))")
        }
    }
}

extension BackupFailure {
    static func ledgerChanging(_ ledger: LedgerAssignment) -> BackupFailure {
        .unavailable(
            "tasks on \(ledger.primary.name) (ledger \(ledger.id)) are moving to another node or still being written to disk"
        )
    }
}
