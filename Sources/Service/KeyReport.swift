public import ApusPrimitives

/// Which members have which cluster keys, by their ids, and what follows from that.
public struct KeyReport: Sendable, Hashable {
    public struct Member: Sendable, Hashable {
        public var name: NodeName
        /// As its file has them; nil: it does not answer, or its version knows no keys.
        public var keys: [String]?

        public init(name: NodeName, keys: [String]?) {
            self.name = name
            self.keys = keys
        }
    }

    /// Nodes without a key are refused.
    public var isRequired: Bool
    /// Of the view, ascending by name.
    public var members: [Member]
    /// Nodes that were members recently and are down now, so their keys are unknown.
    public var absent: [NodeName] = []
    /// One sentence for each node that is locked out because it shares no key with the reporting node.
    public var mismatches: [String] = []
    /// Set if the HTTP API of the reporting node is open to the network, which the key does not change.
    public var openAPINotice: String?

    public init(isRequired: Bool, members: [Member]) {
        self.isRequired = isRequired
        self.members = members
    }

    /// The keys that every member has, ascending. All others can be removed, and all but one of these.
    public var common: [String] { all.filter { key in members.allSatisfy { $0.keys?.contains(key) == true } } }

    private var all: [String] { Set(members.flatMap { $0.keys ?? [] }).sorted() }

    /// Why the key cannot be required now; nil: it can.
    public var obstacle: String? {
        if let silent = names(where: { $0 == nil }) {
            return "nothing is known of the keys of \(silent): each member has to run, in a version that knows keys"
        }
        if let lacking = names(where: { $0 == [] }) {
            return "there is no cluster key at \(lacking): start each node with --cluster-key, one after the other"
        }
        return common.isEmpty ? "no key is at all members: give each node the same file" : nil
    }

    /// What an operator does next.
    public var advice: String {
        if let obstacle { return obstacle }
        if let mismatch = mismatches.first { return mismatch }
        if !absent.isEmpty {
            return
                "the keys of \(absent.map(\.rawValue).joined(separator: ", ")) are unknown (stopped or locked out): "
                + "give each the current key file, and remove no key until it has rejoined. Ignore nodes that you "
                + "have removed permanently" + (openAPINotice.map { ". Also, \($0)" } ?? "")
        }
        guard isRequired else { return "all members have the key: `apus key require` refuses everybody else" }
        let common = common
        if let new = all.first(where: { !common.contains($0) }),
            let lacking = names(where: { $0?.contains(new) == false })
        {
            return
                "key \(new) is not at \(lacking): add it there, or remove it at the others. Keep \(common[0]) until then"
        }
        if common.count > 1 {
            return "all members have all keys: the old one can be removed, at one node after the other"
        }
        let admitted = "only nodes with key \(common[0]) are let in"
        return openAPINotice.map { "\(admitted), but \($0)" } ?? "nothing is to be done: \(admitted)"
    }

    private func names(where fits: ([String]?) -> Bool) -> String? {
        let names = members.filter { fits($0.keys) }.map(\.name.rawValue)
        return names.isEmpty ? nil : names.joined(separator: ", ")
    }
}
