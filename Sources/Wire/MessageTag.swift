/// Which message a frame between nodes carries. The numbers are part of the protocol: never changed, never used again.
///
/// `Node/Calls` says of each what it carries and who takes it.
public enum MessageTag: UInt16, Sendable, CaseIterable {
    // Requests, each answered by one frame of the same tag.
    case append = 1
    case copy = 2
    case offer = 3
    case grant = 4
    case holds = 5
    case lookup = 6
    case list = 7
    case cancel = 8
    case status = 9
    case forward = 10
    case positions = 11
    case pushPull = 12
    case permit = 13
    case inspect = 14
    case wish = 15
    case sweep = 16
    case keyed = 17
    case ship = 18
    case export = 81
    case recognize = 82
    case restore = 83
    case groups = 19
    case order = 20
    case recall = 21
    case parents = 24
    case workflow = 25
    case extend = 26
    case standings = 77
    case groupedSteps = 85
    case pagedParents = 86
    case claim = 30
    case schedules = 31
    case keep = 48
    case read = 49
    case needed = 50
    case scrub = 51
    case installed = 53
    case visit = 54
    case finish = 55
    case note = 59
    case pulse = 62
    case moments = 63
    case detour = 65
    case tokenless = 70
    case keys = 71
    case mending = 72
    case sheets = 73
    case sums = 74
    case ended = 75
    case hidden = 76
    case sheetPart = 69
    case errors = 79
    case retried = 80
    /// Any node asks an owner for the ordering keys whose first task has blocked the others for a long time.
    case stalledKeys = 87

    // Messages without an answer.
    /// Also as a request, where no link is: answered by an empty frame.
    case view = 32
    case evidence = 33
    case steal = 34
    case began = 35
    case report = 36
    case settled = 37
    case stop = 38
    case noted = 39
    case serves = 40
    case parentsEnded = 44
    case doubt = 52
    case expect = 56
    case ready = 57
    case types = 58
    case suspects = 64
}
