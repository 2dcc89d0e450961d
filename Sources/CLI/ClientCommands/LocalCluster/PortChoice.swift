/// How `up` assigns HTTP ports to new nodes.
enum PortChoice: Equatable, Sendable {
    /// Consecutive ports, starting with the port of node 1. A port that is in use is an error.
    case fixed(from: UInt16)
    /// The first free ports from 8000 up.
    case automatic

    static let defaultPorts = PortChoice.fixed(from: 8000)

    /// Returns the scheme that existing nodes follow: `fixed` if their ports are consecutive, and `automatic`
    /// otherwise.
    static func inferred(from nodes: [LocalClusterState.Node]) -> PortChoice {
        guard let first = nodes.first else { return .defaultPorts }
        let start = Int(first.httpPort) - first.index + 1
        let isConsecutive = nodes.allSatisfy { Int($0.httpPort) == start + $0.index - 1 }
        return UInt16(exactly: start).flatMap { isConsecutive ? .fixed(from: $0) : nil } ?? .automatic
    }

    /// Parses `auto`, or the port of node 1.
    init?(argument: String) {
        if argument == "auto" {
            self = .automatic
        } else if let port = UInt16(argument), port >= 1024, port < 65_000 {
            self = .fixed(from: port)
        } else {
            return nil
        }
    }

    /// Returns the HTTP port for a node. Throws if no suitable port is both free and outside `takenPorts`.
    func httpPort(nodeNumber: Int, takenPorts: Set<UInt16>) throws -> UInt16 {
        switch self {
        case .automatic:
            guard let port = Ports.firstFreePort(from: Ports.firstHTTP, except: takenPorts) else {
                throw CommandFailure("no free HTTP port at or above \(Ports.firstHTTP)")
            }
            return port
        case .fixed(let start):
            guard let port = UInt16(exactly: Int(start) + nodeNumber - 1) else {
                throw CommandFailure(
                    "port \(Int(start) + nodeNumber - 1) for node-\(nodeNumber) is out of range; choose a lower --ports value"
                )
            }
            try requireFreePort(port, forNodeNamed: "node-\(nodeNumber)")
            guard !takenPorts.contains(port) else {
                throw CommandFailure(
                    "port \(port) for node-\(nodeNumber) is assigned to another node of this cluster; use `apus up --ports auto`"
                )
            }
            return port
        }
    }
}

/// Throws if the port is in use. The error names the process that uses the port, if it can be found.
func requireFreePort(_ port: UInt16, forNodeNamed node: String) throws {
    if Ports.isFree(port) { return }
    let holder = Ports.describeProcess(listeningOn: port) ?? "another process"
    throw CommandFailure(
        "port \(port) for \(node) is in use by \(holder); stop that process, or use free ports with "
            + "`apus up --ports auto`")
}
