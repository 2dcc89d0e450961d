import ArgumentParser

/// A command argument that identifies a local node by name (`node-2`) or by number (`2`).
struct LocalNodeIndex: ExpressibleByArgument, CustomStringConvertible {
    let number: Int

    init?(argument: String) {
        let prefix = "node-"
        guard let number = Int(argument.hasPrefix(prefix) ? String(argument.dropFirst(prefix.count)) : argument) else {
            return nil
        }
        self.number = number
    }

    var description: String { String(number) }
}
