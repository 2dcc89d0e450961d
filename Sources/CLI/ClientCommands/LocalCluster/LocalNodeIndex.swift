import ArgumentParser

/// Which node of the cluster on this machine: as the output prints it, `node-2`, or only its number.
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
