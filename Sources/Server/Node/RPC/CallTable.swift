import ApusPeers
import ApusPrimitives
import ApusWire

/// The table of all RPCs between nodes, which maps each message tag to its handler.
enum CallTable {
    struct Row: Sendable {
        let tag: MessageTag
        let senderPolicy: SenderPolicy
        /// The `Call`, through which tests reach the codecs of every message.
        let call: any Sendable
        /// Decodes a frame and calls its handler. The `PeerReply` is nil for a one-way message.
        let dispatch: @Sendable (Frame, NodeContext, NodeID, PeerReply?) throws(WireError) -> Void

        init<Request, Reply>(_ call: Call<Request, Reply>) {
            tag = call.tag
            senderPolicy = call.senderPolicy
            self.call = call
            dispatch = { frame, node, peer, reply throws(WireError) in
                guard reply != nil || Reply.self == Void.self else {
                    throw .invalid("request sent as a one-way message")
                }
                let request = try call.request.decode(frame, at: node.now)
                call.handler(node, request, peer) { response in
                    reply?(
                        response.map { node.rpc.encodeFrame(call.reply, call.tag, $0) } ?? RemoteError.unconfirmed.frame
                    )
                }
            }
        }
    }

    static let rows: [Row] = [
        // Ledger replication.
        Row(.appendEntries), Row(.copyLedger), Row(.offerEntries), Row(.replicaReport), Row(.transferKeys),
        Row(.fetchPayload), Row(.storageAllowance),
        // Requests to task owners.
        Row(.lookup), Row(.list), Row(.deadLetterGroups), Row(.inspect), Row(.cancel), Row(.cancelAll),
        Row(.changeTask), Row(.changeDeadLetters),
        Row(.forward), Row(.submitKeyed), Row(.extendWorkflow), Row(.workflow), Row(.parentStates),
        Row(.parentsFinished), Row(.keepResults), Row(.createTaskFile), Row(.countMessages),
        Row(.errors), Row(.retryCounts), Row(.stalledKeys), Row(.workflowProgress), Row(.groupedSteps),
        Row(.pagedParents),
        // Work stealing and execution, between owners and executors.
        Row(.grant), Row(.confirmGrants), Row(.requestCredits), Row(.steal), Row(.attemptsStarted),
        Row(.reportOutcomes), Row(.outcomesCommitted), Row(.outcomesReceived),
        Row(.capabilities),
        Row(.stopAttempts), Row(.suspects),
        // Worker leases, between owners and the nodes that workers poll.
        Row(.acquireLeases), Row(.workerOutcomes), Row(.reportProgress), Row(.workerDemand), Row(.wakeWorkers),
        Row(.workerTypes),
        // Keys and their limits, between owners and homes.
        Row(.claimKeys), Row(.claimantStatuses), Row(.keyReport), Row(.keyShortage), Row(.keyGrantsReady),
        // Large results.
        Row(.storeResult), Row(.readResult), Row(.scrubResult), Row(.resultNeeds), Row(.reportBadReplica),
        Row(.repairStatus),
        // Placement.
        Row(.placementReport), Row(.moveLedger), Row(.echo),
        // Backups.
        Row(.export), Row(.recognize), Row(.restore),
        // Metrics history and task archive.
        Row(.historySegments), Row(.historySegmentPart), Row(.historySums), Row(.archivedTasks), Row(.hiddenRuns),
        // Membership, consensus and monitoring.
        Row(.status), Row(.adminRequest), Row(.schedules), Row(.pushPull), Row(.permit), Row(.awaitView),
        Row(.evidence),
        Row(.view), Row(.liveStats), Row(.samples), Row(.relay), Row(.unauthenticatedHosts), Row(.keys),
    ]

    private static let byTag = Dictionary(rows.map { ($0.tag.rawValue, $0) }, uniquingKeysWith: { first, _ in first })

    static func row(of frame: Frame) throws(WireError) -> Row {
        guard let row = byTag[frame.tag] else { throw .invalid("message tag") }
        return row
    }
}
