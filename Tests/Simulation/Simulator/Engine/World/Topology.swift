import ApusPrimitives

/// The failure domain of each node: its zone, or the machine that it shares with other nodes.
package struct Topology: Hashable, Sendable {
    package enum Kind: CaseIterable, Sendable {
        /// The nodes have no zones, and each has its own host address.
        case flat
        case zones
        /// The nodes have no zones, and those of one domain have the same host address.
        case machines
    }

    package let kind: Kind
    /// The domains of the first nodes, by node index. The list repeats for nodes that are added later.
    private let domains: [Int]  // Bound: one entry per initial node.

    package static let flat = Topology(.flat, domains: [])

    package init(_ kind: Kind, domains: [Int]) {
        self.kind = kind
        self.domains = domains
    }

    /// Deals the nodes out to the domains in a random start order. In one run of four, the domains' sizes are random too.
    init(_ kind: Kind, nodes: Int, domainCount: Int, seed: UInt64) {
        var random = SeededGenerator(seed: seed, for: "topology")
        let isUneven = random.drawBool(percent: 25)
        let domains = (0..<nodes).map { node in
            isUneven && node >= domainCount ? Int.random(in: 0..<domainCount, using: &random) : node % domainCount
        }
        self.init(kind, domains: domains.shuffled(using: &random))
    }

    func domain(ofNode node: Int) -> Int { kind == .flat ? node : domains[node % domains.count] }
    func zone(ofNode node: Int) -> String? { kind == .zones ? "zone-\(domain(ofNode: node))" : nil }
    func machine(ofNode node: Int) -> Int { kind == .machines ? domain(ofNode: node) : node }
}
