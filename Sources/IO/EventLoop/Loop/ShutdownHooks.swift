/// The callbacks that an event loop runs when its shutdown begins, in registration order.
struct ShutdownHooks {
    typealias Hook = () -> Void

    private var hooks: [(id: Int, run: Hook)] = []
    private var lastID = 0

    /// Registers a hook and returns its ID, which is never 0.
    mutating func add(_ hook: @escaping Hook) -> Int {
        lastID += 1
        hooks.append((lastID, hook))
        return lastID
    }

    mutating func remove(id: Int) { hooks.removeAll { $0.id == id } }

    /// Removes and returns all hooks, so that a running hook can safely call `remove`.
    mutating func takeAll() -> [Hook] {
        defer { hooks = [] }
        return hooks.map(\.run)
    }
}
