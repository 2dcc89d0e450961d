import ApusPrimitives
import ApusWire

/// Who is heard with a message.
enum Speaker: Sendable {
    /// Whoever says hello for this cluster: it takes this to join, and gossip may not have told of him yet.
    case anybody
    /// Whom gossip knows to live, too: he may just be joining.
    case acquaintances
    /// Only nodes that the view lists.
    case members
}

/// A message between nodes: its tag, who may send it, how it and its reply are written, and which actor takes it.
///
/// `NodeContext` asks it (`call`), or tells it if it needs no reply (`tell`). `CallTable` lists all of them.
struct Call<Request: Sendable, Reply: Sendable>: Sendable {
    /// Nil: nobody knows the reply. Another node is sent nothing then, and meets its deadline.
    typealias Completion = @Sendable (Reply?) -> Void

    let tag: MessageTag
    let speaker: Speaker
    let request: Codec<Request>
    let reply: Codec<Reply>
    /// Called on the loop of the node that is asked, with the one that asks.
    let answer: @Sendable (Colleagues, Request, NodeID, @escaping Completion) -> Void

    /// Answered by `actor` at once.
    init<Answerer: Actor>(
        _ tag: MessageTag, from speaker: Speaker, _ request: Codec<Request>, _ reply: Codec<Reply>,
        by actor: @escaping @Sendable (Colleagues) -> Answerer,
        _ answer: @escaping @Sendable (isolated Answerer, Request, NodeID) -> Reply
    ) {
        self.init(tag, from: speaker, request, reply, laterBy: actor) { $3(answer($0, $1, $2)) }
    }

    /// Answered by `actor` when it can; never, if only other nodes ask: they have a deadline.
    init<Answerer: Actor>(
        _ tag: MessageTag, from speaker: Speaker, _ request: Codec<Request>, _ reply: Codec<Reply>,
        laterBy actor: @escaping @Sendable (Colleagues) -> Answerer,
        _ answer: @escaping @Sendable (isolated Answerer, Request, NodeID, @escaping Completion) -> Void
    ) {
        self.init(tag, from: speaker, request, reply, laterIn: actor) { actor, request, asker, completion in
            actor.onLoop { answer($0, request, asker, completion) }
        }
    }

    /// Answered at once in a `part` of the node that is no actor.
    init<Part: Sendable>(
        _ tag: MessageTag, from speaker: Speaker, _ request: Codec<Request>, _ reply: Codec<Reply>,
        in part: @escaping @Sendable (Colleagues) -> Part,
        _ answer: @escaping @Sendable (Part, Request, NodeID) -> Reply
    ) {
        self.init(tag, from: speaker, request, reply, laterIn: part) { $3(answer($0, $1, $2)) }
    }

    /// Answered there when it can be.
    init<Part: Sendable>(
        _ tag: MessageTag, from speaker: Speaker, _ request: Codec<Request>, _ reply: Codec<Reply>,
        laterIn part: @escaping @Sendable (Colleagues) -> Part,
        _ answer: @escaping @Sendable (Part, Request, NodeID, @escaping Completion) -> Void
    ) {
        self.tag = tag
        self.speaker = speaker
        self.request = request
        self.reply = reply
        self.answer = { answer(part($0), $1, $2, $3) }
    }
}
