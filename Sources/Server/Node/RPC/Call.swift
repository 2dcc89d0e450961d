import ApusPrimitives
import ApusWire

/// Determines which nodes may send a message.
enum SenderPolicy: Sendable {
    /// Any node whose handshake names this cluster. Used for the messages that a joining node must send before gossip
    /// has reported it.
    case anyNode
    /// Members, and also nodes that gossip reports as alive, which may still be joining.
    case knownPeers
    /// Only nodes that the view lists.
    case members
}

/// The definition of an RPC between nodes: its tag, its permitted senders, the codecs of its request and reply, and its
/// handler.
///
/// `RPCClient.call` sends a request and waits for the reply, and `RPCClient.notifyInBatches` sends a one-way message.
/// `CallTable` lists all calls.
///
/// Each feature defines its RPCs in an extension beside the code that sends and handles them. These extensions
/// add only static definitions, and no state or behavior. The calls on the path of every task are stored constants,
/// because building a call allocates its closures.
struct Call<Request: Sendable, Reply: Sendable>: Sendable {
    /// A callback that receives the handler's reply. Nil means that the outcome is unknown, which the caller sees as an
    /// immediate timeout. Must be called on the event loop.
    typealias Completion = @Sendable (Reply?) -> Void

    let tag: MessageTag
    let senderPolicy: SenderPolicy
    let request: Codec<Request>
    let reply: Codec<Reply>
    /// Handles a request on the receiving node's event loop. The `NodeID` identifies the caller.
    let handler: @Sendable (NodeContext, Request, NodeID, @escaping Completion) -> Void

    /// Defines a call that `actor` handles synchronously.
    init<Target: NodeActor>(
        _ tag: MessageTag, from senderPolicy: SenderPolicy, _ request: Codec<Request>, _ reply: Codec<Reply>,
        by actor: @escaping @Sendable (NodeContext) -> Target,
        _ handler: @escaping @Sendable (isolated Target, Request, NodeID) -> Reply
    ) {
        self.init(tag, from: senderPolicy, request, reply, deferredBy: actor) { $3(handler($0, $1, $2)) }
    }

    /// Defines a call to which `actor` replies asynchronously. If a node can send this call to itself, the handler must
    /// always call its completion. A local call has no timeout, so its caller would otherwise wait forever.
    init<Target: NodeActor>(
        _ tag: MessageTag, from senderPolicy: SenderPolicy, _ request: Codec<Request>, _ reply: Codec<Reply>,
        deferredBy actor: @escaping @Sendable (NodeContext) -> Target,
        _ handler: @escaping @Sendable (isolated Target, Request, NodeID, @escaping Completion) -> Void
    ) {
        self.tag = tag
        self.senderPolicy = senderPolicy
        self.request = request
        self.reply = reply
        self.handler = { node, request, caller, completion in
            actor(node).onLoop { handler($0, request, caller, completion) }
        }
    }
}
