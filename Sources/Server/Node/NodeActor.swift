import ApusEventLoop

/// An actor whose executor is its node's event loop.
///
/// Because all of a node's actors share one thread, they call each other synchronously, through `onLoop`. No other job
/// can run in between, but the callee may call back. Async code, such as a service, awaits an actor as usual.
///
/// An actor's helper classes are not `Sendable`, so the compiler confines them to that actor.
protocol NodeActor: Actor {
    nonisolated var node: NodeContext { get }
}

extension NodeActor {
    nonisolated var unownedExecutor: UnownedSerialExecutor { node.executor }

    /// Calls this actor synchronously. Traps if the caller is not on the event loop.
    ///
    /// This is `assumeIsolated` with a cheaper check. In a libuv callback, the runtime's check always takes its slow path.
    @inline(__always)
    nonisolated func onLoop<Value: Sendable>(_ body: (isolated Self) -> Value) -> Value {
        node.scheduler.assertOnLoop()
        // Casting `body` itself would need `withoutActuallyEscaping`, which allocates a copy of what `body` captures.
        typealias Unchecked = (Self, (isolated Self) -> Value) -> Value
        let call: (isolated Self, (isolated Self) -> Value) -> Value = { $1($0) }
        return unsafeBitCast(call, to: Unchecked.self)(self, body)
    }

    /// Runs `body` on this actor, for async code that needs several of its members at once.
    func run<Value: Sendable>(_ body: @Sendable (isolated Self) -> Value) -> Value { body(self) }
}
