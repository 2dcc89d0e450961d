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
        .init(.capabilities, from: .anyNode, .capabilities, .none, by: \.queue) { queue, capabilities, executor in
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
        .init(.attemptsStarted, from: .members, .attempts, .none, by: \.queue) { queue, attempts, _ in
            queue.handleAttemptsStarted(attempts)
        }
    }

    /// Reports the outcomes of attempts. The executor repeats this message until it receives `outcomesCommitted`.
    static var reportOutcomes: Call<[AttemptReport], Void> {
        .init(.reportOutcomes, from: .members, .attemptReports, .none, by: \.queue) { queue, reports, executor in
            queue.handleAttemptReports(reports, from: executor)
        }
    }

    /// Notifies an executor that these outcomes are committed, so it may discard them.
    static var outcomesCommitted: Call<[AttemptID], Void> {
        .init(.outcomesCommitted, from: .members, .attempts, .none, by: \.slots) { slots, attempts, _ in
            slots.stopReportingOutcomes(of: attempts)
        }
    }

    /// Notifies an executor that these outcomes have arrived but are not committed yet, so it must keep them.
    static var outcomesReceived: Call<[AttemptID], Void> {
        .init(.outcomesReceived, from: .members, .attempts, .none, by: \.slots) { slots, attempts, _ in
            slots.extendReportingDeadlines(of: attempts)
        }
    }

    static var stopAttempts: Call<[AttemptID], Void> {
        .init(.stopAttempts, from: .members, .attempts, .none, by: \.slots) { slots, attempts, _ in
            for attempt in attempts { slots.stopAttempt(attempt) }
        }
    }

    /// Checks whether an executor still has the attempts that were granted to it.
    static var confirmGrants: Call<[AttemptID], HeldAttempts> {
        .init(.confirmGrants, from: .members, .attempts, .heldAttempts, by: \.slots) { slots, attempts, owner in
            slots.confirmAttempts(attempts, to: owner)
        }
    }

    /// Requests permission to start tasks (credits) from the node that enforces a queue's rate or concurrency limit.
    static var requestCredits: Call<CreditRequest, CreditGrant> {
        .init(.requestCredits, from: .members, .creditRequest, .creditGrant, deferredBy: \.queue) {
            queue, claim, owner, reply in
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
        .record {
            try Grant(
                load: $0.next(\.load, .loadDigest), view: $0.next(\.view, .varint),
                assignments: $0.next(\.assignments, .assignment.array(upTo: Limits.stolenAssignments, "assignments")))
        }
    }

    static var heldAttempts: Codec<HeldAttempts> {
        .record { try HeldAttempts(held: $0.next(\.held, .attempts), missing: $0.next(\.missing, .attempts)) }
    }

    static var attempts: Codec<[AttemptID]> {
        attemptID.array(upTo: Limits.attemptsPerMessage, "attempts")
    }
    static var attemptReports: Codec<[AttemptReport]> {
        attemptReport.array(upTo: Limits.attemptsPerMessage, "reports")
    }
    static var attemptReport: Codec<AttemptReport> {
        .init({ $0.writeAttemptReport($1) }, { try $0.readAttemptReport() })
    }
    static var assignment: Codec<Assignment> { .init({ $0.writeAssignment($1) }, { try $0.readAssignment() }) }
    static var stealRequest: Codec<StealRequest> { .init({ $0.writeStealRequest($1) }, { try $0.readStealRequest() }) }
}

extension Limits {
    /// The maximum number of attempts in one message between nodes.
    static let attemptsPerMessage = 65_536
    /// The maximum number of tasks in the response to one steal request.
    static let stolenAssignments = 4096
}
