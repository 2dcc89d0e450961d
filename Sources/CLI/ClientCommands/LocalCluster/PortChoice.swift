/// Which HTTP ports `up` gives to new nodes.
enum PortChoice: Equatable, Sendable {
    /// 8000 for node 1, 8001 for node 2, and so on; one that is taken is an error.
    case fixed(from: UInt16)
    /// The first free ones from 8000 up.
    case automatic

    static let defaultPorts = PortChoice.fixed(from: 8000)

    /// As the nodes that there are have them: in their row, or anywhere if they have none.
    static func inferred(from nodes: [LocalClusterState.Node]) -> PortChoice {
        guard let first = nodes.first else { return .defaultPorts }
        let start = Int(first.httpPort) - first.index + 1
        let isConsecutive = nodes.allSatisfy { Int($0.httpPort) == start + $0.index - 1 }
        return UInt16(exactly: start).flatMap { isConsecutive ? .fixed(from: $0) : nil } ?? .automatic
    }

    /// `auto`, or the port of node 1.
    init?(argument: String) {
        if argument == "auto" {
            self = .automatic
        } else if let port = UInt16(argument), port >= 1024, port < 65_000 {
            self = .fixed(from: port)
        } else {
            return nil
        }
    }

    /// The HTTP port for a node, given those that others have.
    func httpPort(index: Int, taken: Set<UInt16>) throws -> UInt16 {
        switch self {
        case .automatic:
            guard let port = Ports.firstFree(from: 8000, except: taken) else {
                throw CommandFailure("no free HTTP port at or above 8000")
            }
            return port
        case .fixed(let start):
            guard let port = UInt16(exactly: Int(start) + index - 1) else {
                throw CommandFailure(
                    "port \(Int(start) + index - 1) for node-\(index) is out of range; choose a lower --ports value")
            }
            try requireFreePort(port, for: "node-\(index)")
            guard !taken.contains(port) else {
                throw CommandFailure(
                    "port \(port) for node-\(index) is assigned to another node of this cluster; use `apus up --ports auto`"
                )
            }
            return port
        }
    }
}

/// Throws an error that names the port, and who has it as far as can be seen.
func requireFreePort(_ port: UInt16, for node: String) throws {
    if Ports.isFree(port) { return }
    let holder = Ports.listeningProcess(of: port) ?? "another process"
    throw CommandFailure(
        "port \(port) for \(node) is in use by \(holder); stop that process, or use free ports with "
            + "`apus up --ports auto`")
}
