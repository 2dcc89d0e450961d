import ApusPrimitives
import ApusTaskLedger
import ApusWire

// RPCs for work stealing and execution, between the owners of tasks and the nodes that run them.
extension Call {
    /// Requests tasks from a busier node, on behalf of the sender's free slots.
    static var steal: Call<StealRequest, Void> {
        .init(.steal, from: .members, .stealRequest, .none, by: \.queue) { queue, request, thief in
            queue.thieves.enqueueStealRequest(request, from: thief, on: queue)
        }
    }

    /// Announces the task types and queues that the sender runs.
    static var capabilities: Call<NodeCapabilities, Void> {
        .init(.serves, from: .anyNode, .capabilities, .none, by: \.queue) { queue, capabilities, executor in
            queue.node.capabilities.record(capabilities, of: executor)
            queue.node.views.onLoop { $0.planNextViewIfNeeded() }
            queue.scheduleTurn()
        }
    }

    static var grant: Call<Grant, Void> {
        .init(.grant, from: .members, .grant, .none, by: \.slots) { slots, grant, victim in
            slots.acceptStolenTasks(grant, from: victim)
        }
    }

    static var attemptsStarted: Call<[AttemptID], Void> {
        .init(.began, from: .members, .attempts, .none, by: \.queue) { queue, attempts, _ in
            queue.handleAttemptsStarted(attempts)
        }
    }

    /// Reports the outcomes of attempts. The executor repeats this message until it receives `outcomesCommitted`.
    static var reportOutcomes: Call<[AttemptReport], Void> {
        .init(.report, from: .members, .attemptReports, .none, by: \.queue) { queue, reports, executor in
            queue.handleAttemptReports(reports, from: executor)
        }
    }

    /// Notifies an executor that these outcomes are committed, so it may discard them.
    static var outcomesCommitted: Call<[AttemptID], Void> {
        .init(.settled, from: .members, .attempts, .none, by: \.slots) { slots, attempts, _ in
            slots.stopReportingOutcomes(of: attempts)
        }
    }

    /// Notifies an executor that these outcomes have arrived but are not committed yet, so it must keep them.
    static var outcomesReceived: Call<[AttemptID], Void> {
        .init(.noted, from: .members, .attempts, .none, by: \.slots) { slots, attempts, _ in
            slots.extendReportingDeadlines(of: attempts)
        }
    }

    static var stopAttempts: Call<[AttemptID], Void> {
        .init(.stop, from: .members, .attempts, .none, by: \.slots) { slots, attempts, _ in
            for attempt in attempts { slots.stopAttempt(attempt) }
        }
    }

    /// Checks whether an executor still has the attempts that were granted to it.
    static var confirmGrants: Call<[AttemptID], HeldAttempts> {
        .init(.holds, from: .members, .attempts, .heldAttempts, by: \.slots) { slots, attempts, _ in
            slots.heldAttempts(among: attempts)
        }
    }

    /// Requests permission to start tasks (credits) from the node that enforces a queue's rate or concurrency limit.
    static var requestCredits: Call<CreditRequest, CreditGrant> {
        .init(.claim, from: .members, .creditClaim, .creditLoan, deferredBy: \.queue) { queue, claim, owner, reply in
            queue.handleCreditRequest(claim, from: owner, reply)
        }
    }
}

/// The tasks that an owner grants in response to a steal request, together with the owner's current load.
struct Grant: Hashable, Sendable {
    var load: LoadDigest
    /// The number of the view in which the tasks were granted.
    var view: UInt64
    var assignments: [Assignment]
}

/// The reply to `confirmGrants`, which splits the queried attempts into those that the executing node holds and those
/// that it does not.
struct HeldAttempts: Hashable, Sendable {
    var held: [AttemptID]
    var missing: [AttemptID]
}

extension Codec {
    static var grant: Codec<Grant> {
        let assignments = Codec.array(of: .assignment, upTo: Limits.stolenAssignments, fieldName: "assignments")
        return .init(
            { writer, grant in
                writer.writeLoadDigest(grant.load)
                writer.writeVarint(grant.view)
                assignments.write(&writer, grant.assignments)
            },
            { Grant(load: try $0.readLoadDigest(), view: try $0.readVarint(), assignments: try assignments.read(&$0)) })
    }

    static var heldAttempts: Codec<HeldAttempts> {
        .init(
            { writer, response in
                Codec.attempts.write(&writer, response.held)
                Codec.attempts.write(&writer, response.missing)
            }, { HeldAttempts(held: try Codec.attempts.read(&$0), missing: try Codec.attempts.read(&$0)) })
    }

    static var typeName: Codec<String> {
        .init({ $0.writeString($1) }, { try $0.readString(upTo: Limits.nameBytes, "task type") })
    }
    static var attempts: Codec<[AttemptID]> {
        .array(of: .attemptID, upTo: Limits.attemptsPerMessage, fieldName: "attempts")
    }
    static var attemptReports: Codec<[AttemptReport]> {
        .array(of: .attemptReport, upTo: Limits.attemptsPerMessage, fieldName: "reports")
    }
    static var attemptID: Codec<AttemptID> { .init({ $0.writeAttemptID($1) }, { try $0.readAttemptID() }) }
    static var attemptReport: Codec<AttemptReport> {
        .init({ $0.writeAttemptReport($1) }, { try $0.readAttemptReport() })
    }
    static var assignment: Codec<Assignment> { .init({ $0.writeAssignment($1) }, { try $0.readAssignment() }) }
    static var stealRequest: Codec<StealRequest> { .init({ $0.writeStealRequest($1) }, { try $0.readStealRequest() }) }
    static var creditClaim: Codec<CreditRequest> {
        .init({ $0.writeCreditRequest($1) }, { try $0.readCreditRequest() })
    }
    static var creditLoan: Codec<CreditGrant> { .init({ $0.writeCreditGrant($1) }, { try $0.readCreditGrant() }) }
}

extension Limits {
    /// The maximum number of attempts in one message between nodes.
    static let attemptsPerMessage = 65_536
    /// The maximum number of tasks in the response to one steal request.
    static let stolenAssignments = 4096
}
