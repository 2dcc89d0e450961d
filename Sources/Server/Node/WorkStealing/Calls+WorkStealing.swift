import ApusPrimitives
import ApusTaskLedger
import ApusWire

// Between those who own tasks and those who run them.
extension Call {
    /// A node has free slots.
    static var steal: Call<StealRequest, Void> {
        .init(.steal, from: .members, .stealRequest, .none, by: \.queue) { queue, request, thief in
            queue.handleStealRequest(request, from: thief)
        }
    }

    /// What the node runs.
    static var capabilities: Call<NodeCapabilities, Void> {
        .init(.serves, from: .anyNode, .capabilities, .none, by: \.queue) { queue, capabilities, executor in
            queue.node.setTaskTypes(Set(capabilities.types), in: capabilities.queues, of: executor)
            queue.scheduleTurn()
        }
    }

    static var grant: Call<Grant, Void> {
        .init(.grant, from: .members, .grant, .none, by: \.slots) { slots, grant, victim in
            slots.handleGrant(grant, from: victim)
        }
    }

    static var attemptsStarted: Call<[AttemptID], Void> {
        .init(.began, from: .members, .attempts, .none, by: \.queue) { queue, attempts, _ in
            queue.handleAttemptsStarted(attempts)
        }
    }

    /// How attempts ended: repeated until they are `settled`.
    static var reportOutcomes: Call<[AttemptReport], Void> {
        .init(.report, from: .members, .attemptReports, .none, by: \.queue) { queue, reports, executor in
            queue.handleAttemptReports(reports, from: executor)
        }
    }

    /// Their outcomes may be forgotten where they ran.
    static var outcomesCommitted: Call<[AttemptID], Void> {
        .init(.settled, from: .members, .attempts, .none, by: \.slots) { slots, attempts, _ in
            slots.handleSettled(attempts)
        }
    }

    /// Their outcomes are known, and not committed yet: they have to be kept.
    static var outcomesReceived: Call<[AttemptID], Void> {
        .init(.noted, from: .members, .attempts, .none, by: \.slots) { slots, attempts, _ in
            slots.handleCommitPending(attempts)
        }
    }

    static var stopAttempts: Call<[AttemptID], Void> {
        .init(.stop, from: .members, .attempts, .none, by: \.slots) { slots, attempts, _ in
            for attempt in attempts { slots.stop(attempt) }
        }
    }

    /// Whether the node still has what it was given.
    static var confirmGrants: Call<[AttemptID], HeldAttempts> {
        .init(.holds, from: .members, .attempts, .heldAttempts, by: \.slots) { slots, attempts, _ in
            slots.heldAttempts(among: attempts)
        }
    }

    /// Starts in a queue whose limits its home counts.
    static var requestCredits: Call<CreditRequest, CreditGrant> {
        .init(.claim, from: .members, .creditClaim, .creditLoan, deferredBy: \.queue) { queue, claim, owner, reply in
            queue.handleCreditRequest(claim, from: owner, reply)
        }
    }
}

/// Tasks that a node has asked for, and what it is to know of the one that gives them.
struct Grant: Hashable, Sendable {
    var load: LoadDigest
    /// The number of the view by which they were given.
    var view: UInt64
    var assignments: [Assignment]
}

/// Which of the attempts that it was asked for a node has.
struct HeldAttempts: Hashable, Sendable {
    var held: [AttemptID]
    var missing: [AttemptID]
}

extension Codec {
    static var grant: Codec<Grant> {
        let assignments = Codec.array(of: .assignment, upTo: Limits.stolenAssignments, "assignments")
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
        .array(of: .attemptID, upTo: Limits.attemptsPerMessage, "attempts")
    }
    static var attemptReports: Codec<[AttemptReport]> {
        .array(of: .attemptReport, upTo: Limits.attemptsPerMessage, "reports")
    }
    static var attemptID: Codec<AttemptID> { .init({ $0.writeAttemptID($1) }, { try $0.readAttemptID() }) }
    static var attemptReport: Codec<AttemptReport> {
        .init({ $0.writeAttemptReport($1) }, { try $0.readAttemptReport() })
    }
    static var assignment: Codec<Assignment> { .init({ $0.writeAssignment($1) }, { try $0.readAssignment() }) }
    static var stealRequest: Codec<StealRequest> { .init({ $0.writeStealRequest($1) }, { try $0.readStealRequest() }) }
    static var creditClaim: Codec<CreditRequest> { .init({ $0.writeCreditClaim($1) }, { try $0.readCreditClaim() }) }
    static var creditLoan: Codec<CreditGrant> { .init({ $0.writeCreditLoan($1) }, { try $0.readCreditLoan() }) }
}

extension Limits {
    /// Attempts that one message between nodes names.
    static let attemptsPerMessage = 65_536
    /// Tasks of one grant.
    static let stolenAssignments = 4096
}
