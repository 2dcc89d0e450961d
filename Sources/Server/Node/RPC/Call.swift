import ApusPrimitives
import ApusWire

/// Who is heard with a message.
enum SenderPolicy: Sendable {
    /// Whoever says hello for this cluster: it takes this to join, and gossip may not have told of him yet.
    case anyNode
    /// Whom gossip knows to live, too: he may just be joining.
    case knownPeers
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
    let senderPolicy: SenderPolicy
    let request: Codec<Request>
    let reply: Codec<Reply>
    /// Called on the loop of the node that is asked, with the one that asks.
    let handler: @Sendable (NodeComponents, Request, NodeID, @escaping Completion) -> Void

    /// Answered by `actor` at once.
    init<Target: Actor>(
        _ tag: MessageTag, from senderPolicy: SenderPolicy, _ request: Codec<Request>, _ reply: Codec<Reply>,
        by actor: @escaping @Sendable (NodeComponents) -> Target,
        _ handler: @escaping @Sendable (isolated Target, Request, NodeID) -> Reply
    ) {
        self.init(tag, from: senderPolicy, request, reply, deferredBy: actor) { $3(handler($0, $1, $2)) }
    }

    /// Answered by `actor` when it can; never, if only other nodes ask: they have a deadline.
    init<Target: Actor>(
        _ tag: MessageTag, from senderPolicy: SenderPolicy, _ request: Codec<Request>, _ reply: Codec<Reply>,
        deferredBy actor: @escaping @Sendable (NodeComponents) -> Target,
        _ handler: @escaping @Sendable (isolated Target, Request, NodeID, @escaping Completion) -> Void
    ) {
        self.init(tag, from: senderPolicy, request, reply, deferredIn: actor) { actor, request, caller, completion in
            actor.onLoop { handler($0, request, caller, completion) }
        }
    }

    /// Answered at once in a `part` of the node that is no actor.
    init<Component: Sendable>(
        _ tag: MessageTag, from senderPolicy: SenderPolicy, _ request: Codec<Request>, _ reply: Codec<Reply>,
        in component: @escaping @Sendable (NodeComponents) -> Component,
        _ handler: @escaping @Sendable (Component, Request, NodeID) -> Reply
    ) {
        self.init(tag, from: senderPolicy, request, reply, deferredIn: component) { $3(handler($0, $1, $2)) }
    }

    /// Answered there when it can be.
    init<Component: Sendable>(
        _ tag: MessageTag, from senderPolicy: SenderPolicy, _ request: Codec<Request>, _ reply: Codec<Reply>,
        deferredIn component: @escaping @Sendable (NodeComponents) -> Component,
        _ handler: @escaping @Sendable (Component, Request, NodeID, @escaping Completion) -> Void
    ) {
        self.tag = tag
        self.senderPolicy = senderPolicy
        self.request = request
        self.reply = reply
        self.handler = { handler(component($0), $1, $2, $3) }
    }
}
