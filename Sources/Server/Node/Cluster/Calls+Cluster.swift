import ApusMembership
import ApusPrimitives
import ApusViews
import ApusWire

// RPCs for node status, membership and consensus.
extension Call {
    static var status: Call<Void, NodeStatus> {
        .init(.status, from: .knownPeers, .none, .nodeStatus, by: \.queue) { queue, _, _ in queue.currentNodeStatus() }
    }

    /// Performs an administrative request that another node forwards on behalf of a client. The reply is false if the
    /// request is unsupported.
    static var adminRequest: Call<NodeAdminRequest, Bool> {
        .init(.adminRequest, from: .members, .nodeAdminRequest, .bool, by: \.queue) { queue, request, _ in
            queue.node.core.executeIfSupported(request)
        }
    }

    /// Returns the status of the named schedule. If the name is nil, returns the statuses of all schedules that the
    /// receiving node runs.
    static var schedules: Call<String?, [ScheduleStatus]> {
        .init(.schedules, from: .members, .scheduleName, .scheduleStatuses, by: \.queue) { queue, name, _ in
            queue.schedules.statuses(ofScheduleNamed: name)
        }
    }

    /// Exchanges the complete gossip state of two nodes.
    static var pushPull: Call<[MemberRecord], [MemberRecord]> {
        .init(.pushPull, from: .anyNode, .members, .members, by: \.membership) { membership, records, caller in
            membership.mergeAndReturnMemberList(records, from: caller)
        }
    }

    /// Requests a short-lived permit from a voter, which the caller needs in order to start tasks. If the caller's view
    /// is outdated, the reply names the newer view.
    static var permit: Call<PermitRequest, PermitReply> {
        .init(.permit, from: .anyNode, .permitRequest, .permitReply, by: \.permitManager) {
            permitManager, request, caller in
            permitManager.handlePermitRequest(request, from: caller)
        }
    }

    /// Replies once the receiving node has installed the view with this number, or a later view. The reply lists the
    /// ledgers that other processes still delay (`FencingDelays`). Apus 1.4 omits the list.
    static var awaitView: Call<UInt64, [LedgerID]?> {
        let delayed = Codec<[LedgerID]?>.record { try $0.field(1, \.self, .ledgerIDs) }
        return .init(.awaitView, from: .members, .uint64, delayed, deferredBy: \.views) { views, number, _, reply in
            let node = views.node
            views.propagation.whenViewInstalled(number: number) {
                reply(.some(node.permitManager.onLoop { $0.ledgersDelayedByOthers }))
            }
        }
    }

    /// Delivers a message of the view agreement protocol.
    static var view: Call<ViewMessage, Void> {
        .init(.view, from: .anyNode, .viewMessage, .none, by: \.views) { views, message, _ in
            views.handleViewMessage(message)
        }
    }

    /// Sends a voter a request to change the view (the cluster configuration), for example to promote a replica or to
    /// change a setting.
    static var evidence: Call<ViewChangeRequest, Void> {
        .init(.evidence, from: .members, .evidence, .none, by: \.views) { views, evidence, _ in
            views.recordViewChangeRequest(evidence)
        }
    }
}

extension RPCClient {
    func notifyVoters(of view: View, about evidence: ViewChangeRequest) {
        for voter in view.voters.compactMap({ node.nodeID(named: $0.name) }) { notify(.evidence, evidence, to: voter) }
    }
}

extension Codec {
    static var members: Codec<[MemberRecord]> {
        memberRecord.array(upTo: Limits.members * 4, "members")
    }
    static var scheduleStatuses: Codec<[ScheduleStatus]> {
        .init({ $0.writeScheduleStatuses($1) }, { try $0.readScheduleStatuses() })
    }
    static var nodeAdminRequest: Codec<NodeAdminRequest> {
        .init({ $0.writeNodeAdminRequest($1) }, { try $0.readNodeAdminRequest() })
    }
    static var memberRecord: Codec<MemberRecord> { .init({ $0.writeMemberRecord($1) }, { try $0.readMemberRecord() }) }
    static var viewMessage: Codec<ViewMessage> { .init({ $0.writeViewMessage($1) }, { try $0.readViewMessage() }) }
    static var evidence: Codec<ViewChangeRequest> {
        .init({ $0.writeViewChangeRequest($1) }, { try $0.readViewChangeRequest() })
    }
}
