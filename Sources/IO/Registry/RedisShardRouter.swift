import ApusPrimitives

/// Sends a command to the shard of a Redis Cluster that holds its key.
///
/// The router learns the shard of each hash slot from the first `MOVED` redirect, so it needs no further permission, and
/// also works behind a sharding proxy. It forgets a shard whose connection fails, and so finds the new primary after a
/// failover. While a shard is unreachable, its commands fail with `refused`, like those that a reachable Redis rejects.
final class RedisShardRouter {
    typealias Command = (RedisClient, @escaping RegistryCompletion<RedisValue>) -> Void

    private struct Shard {
        let client: RedisClient
        /// The commands that wait for the connection. Nil once it is open. Bound: `Limits.registryCommands`.
        var waiting: [(RegistryError?) -> Void]? = []
    }

    private let main: RedisClient
    private var shards: [Address: Shard] = [:]  // Bound: `Limits.registryShards`.
    private var slots: [UInt16: Address] = [:]  // Bound: one entry per hash slot.

    /// - Parameter main: The client to which commands go while their slot's shard is unknown.
    init(_ main: RedisClient) { self.main = main }

    var warning: String? { shards.values.compactMap(\.client.warning).min() }

    func stop() {
        for address in shards.keys { removeShard(at: address, after: .stopped) }
    }

    func send(
        toShardOf key: [UInt8], _ command: @escaping Command, completion: @escaping RegistryCompletion<RedisValue>
    ) {
        send(command, inSlot: RedisSharding.hashSlot(ofUntaggedKey: key), redirects: 0, completion)
    }

    private func send(
        _ command: @escaping Command, inSlot slot: UInt16, redirects: Int,
        _ completion: @escaping RegistryCompletion<RedisValue>
    ) {
        let address = slots[slot]
        let handleReply: RegistryCompletion<RedisValue> = { [self] reply in
            if case .failure(let error) = reply, let address, error != .stopped {
                return completion(.failure(.refused("the Redis shard at \(address) is unavailable: \(error)")))
            }
            guard case .success(.error(let text)) = reply, redirects < Limits.registryRedirects,
                let sender = address ?? main.connectedServer,
                let next = RedisSharding.redirectAddress(inError: text, from: sender), connectIfNeeded(to: next)
            else { return completion(reply) }
            slots[slot] = next
            send(command, inSlot: slot, redirects: redirects + 1, completion)
        }
        guard let address, let client = shards[address]?.client else { return command(main, handleReply) }
        guard let count = shards[address]?.waiting?.count, count < Limits.registryCommands else {
            return command(client, handleReply)
        }
        shards[address]?.waiting?.append { error in
            if let error { handleReply(.failure(error)) } else { command(client, handleReply) }
        }
    }

    /// Returns false if there are too many shards, or if the registry has stopped.
    private func connectIfNeeded(to address: Address) -> Bool {
        guard shards[address] == nil else { return true }
        guard shards.count < Limits.registryShards, main.isConnected else { return false }
        let client = main.makeClient(forShardAt: address)
        shards[address] = Shard(client: client)
        client.start { [self] event in
            switch event {
            case .connected: for resume in shards[address]?.waiting.take() ?? [] { resume(nil) }
            case .disconnected(let error): removeShard(at: address, after: error)
            case .emptied, .shardDisconnected: break
            }
        }
        return true
    }

    private func removeShard(at address: Address, after error: RegistryError) {
        guard let shard = shards.removeValue(forKey: address) else { return }
        slots = slots.filter { $0.value != address }
        shard.client.stop()
        guard let waiting = shard.waiting else { return main.reportLostShard() }
        for resume in waiting { resume(error) }
    }
}

extension Limits {
    /// The maximum number of Redis Cluster shards that a node connects to.
    fileprivate static let registryShards = 256
    /// How many redirects one command follows: to its slot's former shard, and from there to the current one.
    fileprivate static let registryRedirects = 2
}
