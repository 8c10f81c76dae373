// Ranks write one HDF5 file together, through MPI-IO: a table that grows, and one that is
// written over at each step. Arguments: FILE STEPS PAUSE(us) ROW(doubles per rank).
#include <hdf5.h>
#include <mpi.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

static void must(int ok, const char *what) {
	if (!ok) {
		fprintf(stderr, "%s failed\n", what);
		MPI_Abort(MPI_COMM_WORLD, 1);
	}
}

static hid_t table(hid_t file, const char *name, hsize_t rows, hsize_t most, hsize_t width) {
	hsize_t dims[2] = {rows, width}, max[2] = {most, width}, chunk[2] = {1, width};
	hid_t space = H5Screate_simple(2, dims, max), how = H5Pcreate(H5P_DATASET_CREATE);
	H5Pset_chunk(how, 2, chunk);
	H5Pset_obj_track_times(how, 0); // or no two runs have the same file
	hid_t set = H5Dcreate2(file, name, H5T_NATIVE_DOUBLE, space, H5P_DEFAULT, how, H5P_DEFAULT);
	must(set >= 0, name);
	H5Pclose(how);
	H5Sclose(space);
	return set;
}

static void row(hid_t set, hsize_t at, int rank, hsize_t n, const double *from) {
	hsize_t start[2] = {at, (hsize_t)rank * n}, count[2] = {1, n};
	hid_t all = H5Dget_space(set), mine = H5Screate_simple(2, count, NULL), how = H5Pcreate(H5P_DATASET_XFER);
	H5Sselect_hyperslab(all, H5S_SELECT_SET, start, NULL, count, NULL);
	H5Pset_dxpl_mpio(how, H5FD_MPIO_COLLECTIVE);
	must(H5Dwrite(set, H5T_NATIVE_DOUBLE, mine, all, how, from) >= 0, "H5Dwrite");
	H5Pclose(how);
	H5Sclose(mine);
	H5Sclose(all);
}

int main(int argc, char **argv) {
	int rank, size, steps = atoi(argv[2]), pause = atoi(argv[3]);
	hsize_t n = (hsize_t)atoi(argv[4]);
	MPI_Init(&argc, &argv);
	MPI_Comm_rank(MPI_COMM_WORLD, &rank);
	MPI_Comm_size(MPI_COMM_WORLD, &size);
	hid_t how = H5Pcreate(H5P_FILE_ACCESS);
	H5Pset_fapl_mpio(how, MPI_COMM_WORLD, MPI_INFO_NULL);
	hid_t file = H5Fcreate(argv[1], H5F_ACC_TRUNC, H5P_DEFAULT, how);
	must(file >= 0, "H5Fcreate");
	hsize_t width = n * (hsize_t)size;
	hid_t grows = table(file, "grows", 1, H5S_UNLIMITED, width), state = table(file, "state", 1, 1, width);
	double *x = calloc(n, sizeof *x), sum = 0, all;
	for (int s = 0; s < steps; s++) {
		for (hsize_t i = 0; i < n; i++)
			x[i] = x[i] * 0.5 + s + rank + (double)i;
		hsize_t dims[2] = {(hsize_t)s + 1, width};
		must(H5Dset_extent(grows, dims) >= 0, "H5Dset_extent");
		row(grows, (hsize_t)s, rank, n, x);
		row(state, 0, rank, n, x);
		if (s % 10 == 9)
			must(H5Fflush(file, H5F_SCOPE_GLOBAL) >= 0, "H5Fflush");
		sum += x[n - 1];
		usleep((useconds_t)pause);
	}
	MPI_Allreduce(&sum, &all, 1, MPI_DOUBLE, MPI_SUM, MPI_COMM_WORLD);
	H5Dclose(grows);
	H5Dclose(state);
	H5Pclose(how);
	must(H5Fclose(file) >= 0, "H5Fclose");
	if (rank == 0)
		printf("%.17g\n", all);
	MPI_Finalize();
	return 0;
}
