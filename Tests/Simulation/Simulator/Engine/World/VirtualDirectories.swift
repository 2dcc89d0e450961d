import ApusEventLoop
import ApusJournal
import ApusNodeCore
import ApusPrimitives
import ApusViews
import Glibc

/// One process's access to the data directories of the stopped nodes on its machine.
struct VirtualDirectories: LocalDirectories {
    let node: SimulatedNode
    let process: VirtualProcess

    var ownPath: String { node.dataPath }

    func withStoppedNodeDirectory(
        at path: String, _ body: @escaping @Sendable (any Volume) -> Result<ViewMessage?, SystemError>,
        completion: @escaping (Result<ViewMessage?, SystemError>) -> Void
    ) {
        let end = process.timeline.now + node.disk.drawLatency(.syncDirectory)
        process.timeline.schedule(.disk, for: nil, node: process.index, at: end, detail: 0) {
            guard process.isAlive else { return }
            let result = volume(at: path).flatMap(body)
            process.deliverInput(.disk) { completion(result) }
        }
    }

    private func volume(at path: String) -> Result<any Volume, SystemError> {
        let world = node.world
        guard let owner = world.nodes.first(where: { $0.dataPath == path }),
            !world.settings.usesSeparateMachines || owner.gossip.host == node.gossip.host
        else {
            return .failure(SystemError(operation: "open \(path)", code: ENOENT))
        }
        guard !owner.isUp else { return .failure(SystemError(operation: "lock \(path)", code: EWOULDBLOCK)) }
        return .success(VirtualVolume(owner.disk, process: process))
    }
}
