import ApusMembership
import ApusPrimitives
import ApusTaskLedger
import ApusViews
import ApusWire

// What nodes know of themselves and of each other.
extension Call {
    static var status: Call<Void, NodeStatus> {
        .init(.status, from: .acquaintances, .none, .nodeStatus, by: \.queue) { queue, _, _ in queue.status() }
    }

    /// What a client wants this node to do, and has told another one.
    static var order: Call<NodeOrder, Bool> {
        .init(.order, from: .members, .nodeOrder, .bool, by: \.queue) { queue, order, _ in queue.carryOut(order) }
    }

    /// Of one schedule, or of all whose home the node is.
    static var schedules: Call<String?, [ScheduleStatus]> {
        .init(.schedules, from: .members, .scheduleName, .scheduleStatuses, by: \.queue) { queue, name, _ in
            queue.schedules(name)
        }
    }

    /// Two nodes tell each other all that they have heard of members.
    static var pushPull: Call<[MemberRecord], [MemberRecord]> {
        .init(.pushPull, from: .anybody, .members, .members, by: \.membership) { membership, records, asker in
            membership.exchange(records, with: asker)
        }
    }

    /// To start tasks for a moment: voters answer. Who has been removed hears so that there is a later view.
    static var permit: Call<PermitRequest, PermitReply> {
        .init(.permit, from: .anybody, .permitRequest, .permitReply, in: \.fence) { fence, request, asker in
            fence.asked(request, by: asker)
        }
    }

    /// Answered once the node has installed the view of this number, or a later one.
    static var installed: Call<UInt64, Void> {
        .init(.installed, from: .members, .number, .none, laterIn: \.views) { views, number, _, reply in
            views.whenInstalled(number) { reply(()) }
        }
    }

    /// Of the agreement on views.
    static var view: Call<ViewMessage, Void> {
        .init(.view, from: .anybody, .viewMessage, .none, in: \.views) { views, message, _ in views.receive(message) }
    }

    /// What voters are to know for the next view.
    static var evidence: Call<Evidence, Void> {
        .init(.evidence, from: .members, .evidence, .none, in: \.views) { views, evidence, _ in views.receive(evidence)
        }
    }
}

extension NodeContext {
    func tellVoters(of view: View, _ evidence: Evidence) {
        for voter in view.voters.compactMap({ process($0.name) }) { tell(.evidence, evidence, to: voter) }
    }
}

extension Codec {
    static var members: Codec<[MemberRecord]> {
        .array(of: .memberRecord, upTo: Limits.members * 4, "members")
    }
    static var scheduleStatuses: Codec<[ScheduleStatus]> {
        .init({ $0.scheduleStatuses($1) }, { try $0.scheduleStatuses() })
    }
    static var nodeOrder: Codec<NodeOrder> { .init({ $0.nodeOrder($1) }, { try $0.nodeOrder() }) }
    static var memberRecord: Codec<MemberRecord> { .init({ $0.memberRecord($1) }, { try $0.memberRecord() }) }
    static var nodeStatus: Codec<NodeStatus> { .init({ $0.nodeStatus($1) }, { try $0.nodeStatus() }) }
    static var scheduleName: Codec<String?> { .init({ $0.scheduleName($1) }, { try $0.scheduleName() }) }
    static var permitRequest: Codec<PermitRequest> { .init({ $0.permitRequest($1) }, { try $0.permitRequest() }) }
    static var permitReply: Codec<PermitReply> { .init({ $0.permitReply($1) }, { try $0.permitReply() }) }
    static var viewMessage: Codec<ViewMessage> { .init({ $0.viewMessage($1) }, { try $0.viewMessage() }) }
    static var evidence: Codec<Evidence> { .init({ $0.evidence($1) }, { try $0.evidence() }) }
}
