"""Trains in the working directory. Prints a digest of the model, each epoch's sum of bytes, and the new digest."""

import hashlib
from pathlib import Path

import torch


class Samples(torch.utils.data.Dataset):
    def __init__(self):
        self.paths = sorted(Path("samples").iterdir())

    def __len__(self):
        return len(self.paths)

    def __getitem__(self, index):
        return torch.frombuffer(bytearray(self.paths[index].read_bytes()), dtype=torch.uint8)


def digest(model):
    return hashlib.sha256(model.weight.detach().numpy().tobytes()).hexdigest()


def main():
    torch.manual_seed(0)
    model = torch.nn.Linear(4096, 512)
    if Path("model.pt").exists():
        model.load_state_dict(torch.load("model.pt", mmap=True))
    print(digest(model), flush=True)
    optimizer = torch.optim.SGD(model.parameters(), lr=0.01)
    for _ in range(2):
        total = 0
        for batch in torch.utils.data.DataLoader(Samples(), batch_size=16, shuffle=True, num_workers=4):
            total += int(batch.sum())
            optimizer.zero_grad()
            model(batch / 255).square().mean().backward()
            optimizer.step()
        torch.save(model.state_dict(), "model.tmp")
        Path("model.tmp").replace("model.pt")
        print(total, flush=True)
    print(digest(model))


if __name__ == "__main__":
    main()
