import ApusPeers
import ApusPrimitives
import ApusWire

/// Every message between nodes, once, and what is to be done with a frame of its tag.
enum CallTable {
    struct Row: Sendable {
        let tag: MessageTag
        let speaker: Speaker
        /// No `PeerReply`: the frame came without a question.
        let take: @Sendable (Frame, NodeContext, NodeID, PeerReply?) throws(WireError) -> Void

        @inline(never) @_semantics("optimize.sil.specialize.generic.never")
        init<Request, Reply>(_ call: Call<Request, Reply>) {
            tag = call.tag
            speaker = call.speaker
            take = { frame, node, peer, reply throws(WireError) in
                guard reply != nil || Reply.self == Void.self else {
                    throw .invalid("request sent as a one-way message")
                }
                let request = try call.request.value(of: frame, at: node.now)
                call.answer(node.colleagues, request, peer) { answer in
                    if let answer { reply?(node.frame(call.reply, call.tag, answer)) }
                }
            }
        }
    }

    static let rows: [Row] = [
        // Copies of ledgers.
        Row(.append), Row(.copy), Row(.offer), Row(.positions), Row(.ship),
        // Tasks and their owners.
        Row(.lookup), Row(.list), Row(.groups), Row(.inspect), Row(.cancel), Row(.recall), Row(.wish), Row(.sweep),
        Row(.forward), Row(.keyed), Row(.extend), Row(.workflow), Row(.parents), Row(.parentsEnded),
        Row(.errors), Row(.retried), Row(.stalledKeys), Row(.standings), Row(.groupedSteps), Row(.pagedParents),
        // Owners, and those who run their tasks.
        Row(.grant), Row(.holds), Row(.claim), Row(.steal), Row(.began), Row(.report), Row(.settled), Row(.noted),
        Row(.serves),
        Row(.stop), Row(.suspects),
        // Owners, and nodes at which workers ask for tasks.
        Row(.visit), Row(.finish), Row(.note), Row(.expect), Row(.ready), Row(.types),
        // Large results.
        Row(.keep), Row(.read), Row(.scrub), Row(.needed), Row(.doubt), Row(.mending),
        // Backups.
        Row(.export), Row(.recognize), Row(.restore),
        // The past.
        Row(.sheets), Row(.sheetPart), Row(.sums), Row(.ended), Row(.hidden),
        // The cluster.
        Row(.status), Row(.order), Row(.schedules), Row(.pushPull), Row(.permit), Row(.installed), Row(.evidence),
        Row(.view), Row(.pulse), Row(.moments), Row(.detour), Row(.tokenless), Row(.keys),
    ]

    private static let byTag = Dictionary(rows.map { ($0.tag.rawValue, $0) }, uniquingKeysWith: { first, _ in first })

    static func row(of frame: Frame) throws(WireError) -> Row {
        guard let row = byTag[frame.tag] else { throw .invalid("message tag") }
        return row
    }
}
