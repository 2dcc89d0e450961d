public import ApusPrimitives

/// The IDs of the cluster keys that each member has, and the resulting advice for the operator.
public struct ClusterKeyReport: Sendable, Hashable {
    public struct Member: Sendable, Hashable {
        public var name: NodeName
        /// The IDs of the keys in the member's key file. Nil if the member did not respond, or its version does not
        /// support cluster keys.
        public var keys: [String]?

        public init(name: NodeName, keys: [String]?) {
            self.name = name
            self.keys = keys
        }
    }

    /// Whether the cluster rejects nodes that have no key.
    public var isRequired: Bool
    /// The members of the view, sorted by name.
    public var members: [Member]
    /// Nodes that were members recently and are down now, so their keys are unknown.
    public var absent: [NodeName] = []
    /// One sentence for each node that is locked out because it shares no key with the reporting node.
    public var mismatches: [String] = []
    /// A notice that the reporting node's HTTP API is reachable without a token, which a cluster key does not prevent.
    /// Nil if no notice is needed.
    public var openAPINotice: String?

    public init(isRequired: Bool, members: [Member]) {
        self.isRequired = isRequired
        self.members = members
    }

    /// The IDs of the keys that every member has, in ascending order. An operator can safely remove keys as long as one
    /// common key remains.
    public var commonKeys: [String] { allKeys.filter { key in members.allSatisfy { $0.keys?.contains(key) == true } } }

    private var allKeys: [String] { Set(members.flatMap { $0.keys ?? [] }).indexSorted() }

    /// The reason why the cluster cannot require a key yet, or nil if it can.
    public var requirementBlocker: String? {
        if let unresponsive = memberNames(whereKeys: { $0 == nil }) {
            return
                "cannot check the keys of \(unresponsive); every node must be running a version that supports cluster keys"
        }
        if let lacking = memberNames(whereKeys: { $0 == [] }) {
            return "the cluster key is missing on \(lacking); restart each node with --cluster-key, one at a time"
        }
        return commonKeys.isEmpty ? "the nodes have no key in common; give all nodes the same key file" : nil
    }

    /// The operator's next step, as a sentence.
    public var advice: String {
        if let requirementBlocker { return requirementBlocker }
        if let mismatch = mismatches.first { return mismatch }
        if !absent.isEmpty {
            return
                "the keys of \(absent.map(\.rawValue).joined(separator: ", ")) are unknown (stopped or locked out); "
                + "give each node the current key file, and do not remove a key until it has rejoined. Ignore nodes that you "
                + "have removed permanently" + (openAPINotice.map { ". Also, \($0)" } ?? "")
        }
        guard isRequired else { return "all nodes have the key; run `apus key require` to reject nodes without it" }
        let commonKeys = commonKeys
        if let new = allKeys.first(where: { !commonKeys.contains($0) }),
            let lacking = memberNames(whereKeys: { $0?.contains(new) == false })
        {
            return
                "key \(new) is missing on \(lacking); add it there or remove it from the other nodes, and keep key \(commonKeys[0]) until then"
        }
        if commonKeys.count > 1 {
            return "all nodes have all keys; you can now remove the old key, one node at a time"
        }
        let admitted = "only nodes with key \(commonKeys[0]) can join"
        return openAPINotice.map { "\(admitted), but \($0)" } ?? "no action needed: \(admitted)"
    }

    private func memberNames(whereKeys predicate: ([String]?) -> Bool) -> String? {
        let names = members.filter { predicate($0.keys) }.map(\.name.rawValue)
        return names.isEmpty ? nil : names.joined(separator: ", ")
    }
}
