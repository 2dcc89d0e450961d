import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusWire

/// Creates the files that belong to a worker's task. See `TaskOwner+TaskFiles.swift`.
extension NodeWorkerService {
    func createFile(_ spec: TaskSpec, for lease: WorkerLease) async -> TaskFileDecision? {
        var decision: TaskFileDecision?
        // A repeated request can leave an empty file's task behind, which expires like an abandoned upload.
        await retryDuringOwnerChange {
            let routes = LedgerRoutes([lease], in: node.reportingView, ledger: \.attempt.ledger)
            if let owner = routes.byOwner.first?.owner {
                let result = await node.rpc.call(
                    .createTaskFile, TaskFileRequest(lease: lease, spec: spec), at: owner,
                    within: Limits.commitDeadline + .seconds(1))
                decision = node.valueOrLogError(result, at: .request, effect: "the upload is delayed")
            } else if !routes.deleted.isEmpty {
                decision = .stop(.lost)
            }
            return decision != nil
        }
        return decision
    }
}

struct TaskFileRequest: Hashable, Sendable {
    var lease: WorkerLease
    var spec: TaskSpec
}

extension Call {
    static var createTaskFile: Call<TaskFileRequest, TaskFileDecision> {
        .init(.createTaskFile, from: .members, .taskFileRequest, .taskFileDecision, deferredBy: \.queue) {
            queue, request, _, reply in
            queue.createFile(request, reply)
        }
    }
}

extension OwnedQueue {
    fileprivate func createFile(_ request: TaskFileRequest, _ reply: @escaping @Sendable (TaskFileDecision?) -> Void) {
        guard !node.ledgerWriter.onLoop({ $0.status.isFull }) else { return reply(.full) }
        let number = commits.nextRequestNumber()
        let decision = owner.createFile(
            request.spec, for: request.lease, requestID: number, at: node.now,
            microsecondsSinceEpoch: node.scheduler.microsecondsSince1970)
        guard case .created? = decision else { return reply(decision) }
        whenCommitted(requestNumber: number) { reply($0 ? decision : nil) }
        scheduleTurn()
    }
}

extension Codec {
    static var taskFileRequest: Codec<TaskFileRequest> {
        let lease = Codec<WorkerLease>({ $0.writeWorkerLease($1) }, { try $0.readWorkerLease() })
        return .record { try TaskFileRequest(lease: $0.next(\.lease, lease), spec: $0.next(\.spec, .taskSpec)) }
    }

    static var taskFileDecision: Codec<TaskFileDecision> {
        .init(
            { writer, decision in
                switch decision {
                case .created(let id):
                    writer.writeUInt8(1)
                    writer.writeTaskID(id)
                case .stop(let reason):
                    writer.writeUInt8(2)
                    writer.writeUInt8(reason.rawValue)
                case .full: writer.writeUInt8(3)
                }
            },
            { reader in
                switch try reader.readUInt8() {
                case 1: return .created(try reader.readTaskID())
                case 2: return .stop(try reader.read(.stopReason))
                case 3: return .full
                default: throw WireError.invalid("decision on a file")
                }
            })
    }
}
